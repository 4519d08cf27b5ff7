package fencepost.client.internal.cluster;

import fencepost.client.internal.http.Node;
import fencepost.client.internal.runtime.Stopwatch;

/**
 * One sending of a call's request to one node.
 *
 * @param token the auth token that the request carries, or the empty string
 * @param sent a stopwatch that was started just before the request was sent; it gives the age of the attempt
 */
public record Attempt(Node node, String token, Stopwatch sent) { }
