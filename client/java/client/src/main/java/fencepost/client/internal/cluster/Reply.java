package fencepost.client.internal.cluster;

import fencepost.client.internal.json.Document;
import fencepost.client.internal.runtime.Stopwatch;

/**
 * The document that a call has asked for.
 *
 * @param sent started before the attempt that was answered
 * @param clusterId of the cluster that has answered; empty if it was not told
 */
public record Reply(Document document, Stopwatch sent, String clusterId) implements Outcome { }
