package fencepost.client.internal.cluster;

import fencepost.client.internal.json.Document;
import fencepost.client.internal.runtime.Stopwatch;

/**
 * The successful answer to a call.
 *
 * @param document the answer's JSON body
 * @param sent a stopwatch that was started just before the answered attempt was sent
 * @param clusterId the ID of the cluster that answered, or the empty string if the answer had none
 */
public record Reply(Document document, Stopwatch sent, String clusterId) implements Outcome { }
