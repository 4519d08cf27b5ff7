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

/** Runs a job under its lease, unless another run counts (C14). */
record OnceCall(Leases leases, String name, String key, LeaseCall request, Occasion occasion, boolean recordsFirst)
        implements OnceRequest {
    private static final Pattern JOB_NAME = Pattern.compile("[A-Za-z0-9][A-Za-z0-9._-]{0,63}");

    @Override
    public OnceRequest atMostOnce() {
        return new OnceCall(leases, name, key, request, occasion, true);
    }

    /** A node checks the key's length at the first read, which comes before the lease is taken. */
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
        RecordedRun early = turn.check();
        if (early.counts()) {
            return new OnceResult<>(false, early.run(), null);
        }
        AtomicReference<OnceResult<T>> settled = new AtomicReference<>();
        try {
            request.run(lease -> settled.set(turn.take((HeldLease) lease, job)));
        } catch (LeaseLostException lost) {
            if (settled.get() == null) {
                throw lost; // a loss after the record changes nothing
            }
        }
        return settled.get();
    }

    @Override
    public String toString() {
        return "once " + name;
    }

    /** One machine's attempt at a run. The period depends on when it was made, not on how long the lease takes to get. */
    private final class Turn {
        private final Instant asked = Instant.ofEpochMilli(System.currentTimeMillis());
        private RunRecord record;
        private long storedVersion;
        private int storedBytes;

        /** Returns the run that counts already, or else the beginning of a new one. */
        RecordedRun check() {
            Entry entry = Reads.get(leases.cluster(), key).orElse(null);
            if (entry != null && !entry.info().lease().isEmpty() && !entry.info().lease().equals(name)) {
                throw new FencepostException(name + " can't record its runs: key " + key + " belongs to the lease " + entry.info().lease());
            }
            record = entry == null ? RunRecord.EMPTY : RunRecord.parse(key, entry.text());
            storedVersion = entry == null ? 0 : entry.version();
            storedBytes = entry == null ? 0 : entry.value().length;
            return occasion.runFor(key, record, asked);
        }

        <T, E extends Throwable> OnceResult<T> take(HeldLease lease, Work<T, E> job) throws E {
            if (lease.isRunningOnce(key)) {
                throw new IllegalStateException("the job " + name + " runs once, so it can't start itself");
            }
            RecordedRun next = check();
            if (next.counts()) {
                return new OnceResult<>(false, next.run(), null);
            }
            RecordedRun begun = next.by(lease.holder(), lease.token()).in(recordsFirst ? RecordedRun.STARTED : RecordedRun.TRYING);
            // This shows that the run can be recorded. The quota counts a write on top of the value that it replaces.
            if (write(lease, begun) && !recordsFirst) {
                write(lease, begun);
            }
            T value = runJob(lease, begun.run(), job);
            if (!recordsFirst) {
                recordSuccess(lease, begun.in(RecordedRun.DONE));
            }
            return new OnceResult<>(true, begun.run(), value);
        }

        private <T, E extends Throwable> T runJob(HeldLease lease, Run run, Work<T, E> job) throws E {
            lease.check();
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

        /** Returns whether the record has grown. */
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

        private Operation put(byte[] value) {
            return Operation.put(key, value).ifVersion(storedVersion).contentType("application/json");
        }
    }
}
