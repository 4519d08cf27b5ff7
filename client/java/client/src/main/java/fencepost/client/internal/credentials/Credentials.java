package fencepost.client.internal.credentials;

import fencepost.client.internal.runtime.Log;
import fencepost.client.internal.runtime.Threads;
import fencepost.client.internal.runtime.Time;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.locks.ReentrantLock;
import javax.net.ssl.SSLContext;

/**
 * The auth token and the TLS context with which requests are sent. If they come from files, calls trigger a reread of
 * those files, so that credentials can be rotated while the client runs (rule C16 in docs/reference/clients.md).
 */
public final class Credentials {
    /** How often the files are reread while the client is in use. */
    public static final long REREAD_MS = 1000;

    /** The statuses that a node sends only after it has accepted the auth token. */
    private static final Set<Integer> ACCEPTING = Set.of(200, 403, 404, 409, 412);

    private final Token token;
    private final Tls tls;
    private final Log log;
    /** Guards the fields below. */
    private final ReentrantLock lock = new ReentrantLock();
    /** The latest read of the files, which began at the time {@code readAt}. */
    private Future<?> reading = CompletableFuture.completedFuture(null);
    private long readAt = Time.now();

    public Credentials(Token token, Tls tls, Log log) {
        this.token = token;
        this.tls = tls;
        this.log = log;
    }

    public String token() {
        return token.current();
    }

    public SSLContext tls() {
        return tls.context();
    }

    /** Rereads the files if the last read began at least REREAD_MS ago. */
    public void refresh() {
        // The second argument limits how long the caller waits for the read.
        refresh(REREAD_MS, REREAD_MS / 10);
    }

    /**
     * Rereads the files sooner than usual after a network failure, because outdated TLS files may have failed the
     * handshake.
     */
    public void refreshAfterFailure() {
        refresh(REREAD_MS / 10, REREAD_MS / 10);
    }

    /**
     * Records whether a node accepted the auth token, judging by the status of its answer. A 401 also rereads the
     * files.
     */
    public void note(String sentToken, int status) {
        if (!token.hasFile()) {
            return;
        }
        if (ACCEPTING.contains(status)) {
            token.accept(sentToken);
        } else if (status == 401) {
            // Reread now, however recent the last read is, and wait up to REREAD_MS for the result.
            refresh(0, REREAD_MS);
            // If the file's token was refused, requests briefly fall back to the last token that a node accepted.
            // refuse returns true only for the first fallback since the file changed.
            if (token.refuse(sentToken)) {
                log.warn("the token in the token file is refused, so the previous one is tried, too");
            }
        }
    }

    /**
     * Returns whether a 401 is worth retrying, because the auth token may be in the middle of a rotation. It returns
     * false if the token was wrong from the start, or if the refusals have lasted for patienceMs.
     */
    public boolean rotating(long patienceMs) {
        return token.rotating(patienceMs);
    }

    /**
     * Starts a reread if the last one has finished, and began at least maxAgeMs ago. A file system can hang, so a
     * worker thread reads the files, and the caller waits only until boundMs after the start of that read.
     */
    private void refresh(long maxAgeMs, long boundMs) {
        if (!token.hasFile() && !tls.hasFiles()) {
            return;
        }
        Future<?> read;
        long leftMs;
        lock.lock();
        try {
            if (reading.isDone() && Time.now() - readAt >= maxAgeMs) {
                readAt = Time.now();
                reading = Threads.start(() -> {
                    token.reload(log);
                    tls.reload(log);
                });
            }
            read = reading;
            leftMs = readAt + boundMs - Time.now();
        } finally {
            lock.unlock();
        }
        Threads.await(read, leftMs);
    }
}
