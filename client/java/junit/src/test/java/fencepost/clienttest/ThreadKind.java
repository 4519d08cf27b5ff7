package fencepost.clienttest;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.function.Executable;

/** The kinds of threads that call the client. */
enum ThreadKind {
    PLATFORM,
    VIRTUAL;

    /** A thread, and how its code has ended. */
    record Running(Thread thread, CompletableFuture<Void> end) {
        void join() throws Exception {
            end.get(2 * Await.LIMIT.toSeconds(), TimeUnit.SECONDS);
        }
    }

    void run(Executable code) throws Exception {
        start(code).join();
    }

    Running start(Executable code) {
        CompletableFuture<Void> end = new CompletableFuture<>();
        Thread.Builder builder = this == VIRTUAL ? Thread.ofVirtual() : Thread.ofPlatform().daemon();
        Thread thread = builder.start(() -> {
            try {
                code.execute();
                end.complete(null);
            } catch (Throwable e) {
                end.completeExceptionally(e);
            }
        });
        return new Running(thread, end);
    }
}
