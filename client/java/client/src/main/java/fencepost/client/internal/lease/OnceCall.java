package fencepost.client.internal.lease;

import fencepost.client.CallInterruptedException;
import fencepost.client.Entry;
import fencepost.client.FencepostException;
import fencepost.client.LeaseLostException;
import fencepost.client.NotRecordedException;
import fencepost.client.OnceRequest;
import fencepost.client.OnceResult;
import fencepost.client.Operation;
import fencepost.client.Run;
import fencepost.client.Task;
import fencepost.client.Work;
import fencepost.client.internal.http.Names;
import fencepost.client.internal.once.Occasion;
import fencepost.client.internal.once.RecordedRun;
import fencepost.client.internal.once.RunRecord;
import fencepost.client.internal.read.Reads;
import fencepost.client.internal.runtime.Threads;
import java.time.Instant;
import java.util.Objects;
import java.util.concurrent.atomic.AtomicReference;
import java.util.regex.Pattern;

/**
 * Implements {@link OnceRequest}: it runs a job under its lease, unless the job has already run for this period or
 * value (rule C14 in docs/reference/clients.md).
 *
 * <p>The job's runs are stored in a key, the job's record (docs/reference/job-record.md). A run <em>counts</em> if it
 * keeps the job from running again: it has succeeded, or it has started and the job is at most once. A run's state is
 * TRYING while it does not count, DONE after a success, and STARTED for an at-most-once job. A call reads the record,
 * acquires the lease, reads the record again, writes its own run, runs the job, and records the success.
 *
 * @param name the name of the lease
 * @param key the key that stores the job's record
 * @param occasion decides from the record whether the job is due, for the current period or for the given value
 * @param recordsFirst whether the job runs at most once, so that its run counts as soon as it starts
 * @param request acquires the lease, and runs work under it
 */
record OnceCall(Leases leases, String name, String key, LeaseCall request, Occasion occasion, boolean recordsFirst)
        implements OnceRequest {
    private static final Pattern JOB_NAME = Pattern.compile("[A-Za-z0-9][A-Za-z0-9._-]{0,63}");

    @Override
    public OnceRequest atMostOnce() {
        return new OnceCall(leases, name, key, request, occasion, true);
    }

    /** The key's length is not checked here. A node checks it at the first read, before the lease is acquired. */
    @Override
    public OnceRequest named(String job) {
        if (!JOB_NAME.matcher(Objects.requireNonNull(job, "job")).matches() || job.equals("once")) {
            throw new IllegalArgumentException("invalid job name \"" + job + "\": it must have 1 to 64 characters of A-Z a-z 0-9 . _ -, "
                    + "begin with a letter or digit, and not be \"once\"");
        }
        return new OnceCall(leases, name, name + "/once/" + job, request, occasion, recordsFirst);
    }

    @Override
    public <E extends Throwable> OnceResult<Void> run(Task<E> job) throws E {
        return call(LeaseCall.withoutResult(job));
    }

    @Override
    public <T, E extends Throwable> OnceResult<T> call(Work<T, E> job) throws E {
        Objects.requireNonNull(job, "job");
        Turn turn = new Turn();
        // Check without the lease first, so that a job that has already run needs no lease. The result is the earlier
        // run that counts, or else a new run, which doesn't count yet.
        RecordedRun early = turn.check();
        if (early.counts()) {
            // The job did not run in this call (false), so it has no result (null).
            return new OnceResult<>(false, early.run(), null);
        }
        // settled gets the result once the job has run and is recorded, or was skipped.
        AtomicReference<OnceResult<T>> settled = new AtomicReference<>();
        try {
            request.run(lease -> settled.set(turn.take((HeldLease) lease, job)));
        } catch (LeaseLostException lost) {
            // If there is a result, the run is already recorded, and a later loss of the lease does not matter.
            if (settled.get() == null) {
                throw lost;
            }
        }
        return settled.get();
    }

    @Override
    public String toString() {
        return "once " + name;
    }

    /** The state of one call: this machine's try at running the job. */
    private final class Turn {
        /** When the call began. This decides the run's period, however long the call then waits for the lease. */
        private final Instant asked = Instant.ofEpochMilli(System.currentTimeMillis());
        /** The runs that count, as last read. */
        private RunRecord record;
        /** The version and the size of the key's value, as last read or written. Both are 0 if the key has no value. */
        private long storedVersion;
        private int storedBytes;

        /** Reads the job's record. Returns the run that already counts for this period or value, or else a new run. */
        RecordedRun check() {
            Entry entry = Reads.get(leases.cluster(), key).orElse(null);
            // info().lease() is the lease that owns the key, or empty if none does. Only the owner could write the
            // record.
            if (entry != null && !entry.info().lease().isEmpty() && !entry.info().lease().equals(name)) {
                throw new FencepostException(name + " can't record its runs: key " + key + " belongs to the lease " + entry.info().lease());
            }
            record = entry == null ? RunRecord.EMPTY : RunRecord.parse(key, entry.text());
            storedVersion = entry == null ? 0 : entry.version();
            storedBytes = entry == null ? 0 : entry.value().length;
            return occasion.runFor(key, record, asked);
        }

        /** Runs and records the job, now that the lease is held, unless another run has come to count in the meantime. */
        <T, E extends Throwable> OnceResult<T> take(HeldLease lease, Work<T, E> job) throws E {
            if (lease.isRunningOnce(key)) {
                throw new IllegalStateException("the job " + name + " runs once, so it can't start itself");
            }
            RecordedRun next = check();
            if (next.counts()) {
                return new OnceResult<>(false, next.run(), null);
            }
            // begun is the new run, with this holder and token, and in its first state.
            RecordedRun begun = next.by(lease.holder(), lease.token()).in(recordsFirst ? RecordedRun.STARTED : RecordedRun.TRYING);
            // Write the run before the job starts, to find out now whether the record can be written. The later write
            // of the success must also fit the cluster's storage quota, which counts both the new value and the one
            // that it replaces. So if the first write has made the value longer (write returns true), write it again as
            // a test. An at-most-once job has no later write, and needs no test.
            if (write(lease, begun) && !recordsFirst) {
                write(lease, begun);
            }
            T value = runJob(lease, begun.run(), job);
            if (!recordsFirst) {
                recordSuccess(lease, begun.in(RecordedRun.DONE));
            }
            return new OnceResult<>(true, begun.run(), value);
        }

        /** Runs the job. It throws if the job returns after the lease was lost or the thread was interrupted. */
        private <T, E extends Throwable> T runJob(HeldLease lease, Run run, Work<T, E> job) throws E {
            lease.check();
            // Until endOnceRun, Lease.onceRun() returns this run, and isRunningOnce(key) is true.
            lease.beginOnceRun(key, run);
            try {
                T value = job.call(lease);
                lease.check();
                if (Threads.interrupted()) {
                    throw new CallInterruptedException("the job " + name + " was interrupted, so it may not have finished", null);
                }
                return value;
            } finally {
                lease.endOnceRun(key);
            }
        }

        private void recordSuccess(HeldLease lease, RecordedRun done) {
            try {
                Writes.recordSuccess(lease, put(encode(done)), leases.recordPatienceMs());
            } catch (FencepostException | IllegalStateException e) {
                throw new NotRecordedException("the run of " + name + " may not be recorded, so it may be repeated: " + e.getMessage(), e);
            }
        }

        /** Writes the record with this run appended, and returns whether the stored value has become longer. */
        private boolean write(HeldLease lease, RecordedRun run) {
            byte[] value = encode(run);
            storedVersion = Writes.put(lease, put(value));
            boolean grown = value.length > storedBytes;
            storedBytes = value.length;
            return grown;
        }

        private byte[] encode(RecordedRun run) {
            return Names.utf8(record.with(run).toJson());
        }

        /** Returns a write of the record that succeeds only if nobody else has changed it. */
        private Operation put(byte[] value) {
            return Operation.put(key, value).ifVersion(storedVersion).contentType("application/json");
        }
    }
}
