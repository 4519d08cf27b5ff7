package fencepost.client;

import java.time.Instant;
import java.util.Optional;

/**
 * One run of a job that runs once.
 *
 * @param period with {@link LeaseRequest#oncePer}, the start of the period that the run counts for
 * @param value with {@link LeaseRequest#onceFor}, the value that names the run
 * @param started when the program made the call that ran the job, before any wait for the lease, by its machine's clock
 * @param holder the holder label of the lease under which it ran
 * @param token the fencing token of that lease
 */
public record Run(Optional<Instant> period, Optional<String> value, Instant started, String holder, long token) { }
