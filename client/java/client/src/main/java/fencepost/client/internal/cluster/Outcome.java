package fencepost.client.internal.cluster;

/** The result of one attempt: a successful {@link Reply}, or a {@link Failure}. */
sealed interface Outcome permits Reply, Failure { }
