package fencepost.junit;

import fencepost.client.internal.json.Document;
import fencepost.client.internal.json.Json;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStream;
import java.io.InputStreamReader;
import java.io.OutputStream;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Consumer;

/**
 * Runs a node as the child process {@code fencepost dev --control}, which takes requests on stdin and answers on
 * stdout, one line of JSON each. When its stdin is closed, the process removes its data and exits.
 */
final class DevProcess {
    /** How long to wait for the process, so that a test can't hang. Even a busy machine needs far less. */
    private static final long ANSWER_SECONDS = 120;
    private static final int MAX_LOG_CHARACTERS = 16_384;
    private static final String HOW_TO_GET_IT = "Install fencepost, or run 'make build' in its sources. "
            + "Then put the program on the PATH, or set FENCEPOST_BIN to its path.";

    private final String program;
    private final Process process;
    /** The lines of the process's stdout. An empty Optional marks the end of the output. */
    private final BlockingQueue<Optional<String>> lines = new LinkedBlockingQueue<>();
    /** The end of the process's stderr, for error messages. */
    private final StringBuffer log = new StringBuffer();
    private final Thread logReader;
    /** Held from a request until its answer, so that concurrent callers don't get each other's answers. */
    private final ReentrantLock asking = new ReentrantLock();

    DevProcess(String program) {
        this.program = program;
        ProcessBuilder command = new ProcessBuilder(program, "dev", "--control", "--nodes", "1", "--port", "0", "-o", "json");
        // The caller's FENCEPOST_ variables must not configure the test's node.
        command.environment().keySet().removeIf(name -> name.startsWith("FENCEPOST_"));
        try {
            process = command.start();
        } catch (IOException e) {
            String problem = program.equals("fencepost")
                    ? "the program fencepost is not on the PATH"
                    : "FENCEPOST_BIN is " + program + ", which is not a program";
            throw new IllegalStateException(problem + " (" + e.getMessage() + "). " + HOW_TO_GET_IT, e);
        }
        logReader = read(process.getErrorStream(), line -> line.ifPresent(this::addToLog));
        read(process.getInputStream(), lines::add);
    }

    /** Starts a thread that passes each line of the stream to the consumer, and an empty Optional at the end. */
    private static Thread read(InputStream stream, Consumer<Optional<String>> consumer) {
        Thread thread = new Thread(() -> {
            try (BufferedReader reader = new BufferedReader(new InputStreamReader(stream, StandardCharsets.UTF_8))) {
                reader.lines().forEach(line -> consumer.accept(Optional.of(line)));
            } catch (IOException | UncheckedIOException e) {
                // The process has ended.
            }
            consumer.accept(Optional.empty());
        }, "fencepost-dev-output");
        thread.setDaemon(true);
        thread.start();
        return thread;
    }

    private void addToLog(String line) {
        log.append(line).append('\n');
        log.delete(0, Math.max(0, log.length() - MAX_LOG_CHARACTERS));
    }

    /** Waits until the node is ready, and returns its URL. */
    String awaitEndpoint() {
        // The first line of output lists the node's URLs.
        List<String> endpoints = next().texts("endpoints");
        if (endpoints.isEmpty()) {
            throw new IllegalStateException(program + " dev has named no endpoint. " + HOW_TO_GET_IT);
        }
        return endpoints.get(0);
    }

    /**
     * Sends a control request to the process, and returns the answer, a parsed JSON object. {@code op} is "revoke" or
     * "replace", {@code name} is the lease, and {@code token} selects one of its holders, or all of them if it is 0.
     */
    Document ask(String op, String name, long token) {
        asking.lock();
        try {
            OutputStream in = process.getOutputStream();
            in.write((Json.write(Json.object("op", op, "name", name, "token", token)) + "\n").getBytes(StandardCharsets.UTF_8));
            in.flush();
            Document answer = next();
            if (answer.has("error")) {
                throw new IllegalStateException(op + ": " + answer.text("error"));
            }
            return answer;
        } catch (IOException e) {
            throw new IllegalStateException(op + ": the test's server has been stopped", e);
        } finally {
            asking.unlock();
        }
    }

    /**
     * Waits for the process's next line of output, and parses it. It throws if the process has exited or doesn't
     * answer.
     */
    private Document next() {
        try {
            Optional<String> line = lines.poll(ANSWER_SECONDS, TimeUnit.SECONDS);
            if (line == null) {
                process.destroyForcibly();
                throw new IllegalStateException(program + " dev has not answered within " + ANSWER_SECONDS + " seconds");
            }
            if (line.isEmpty()) {
                lines.add(line); // for the next caller
                throw exited();
            }
            return Document.parse(line.get());
        } catch (InterruptedException e) {
            // Stop the process, because its late answer would be mistaken for the answer to the next request.
            process.destroy();
            Thread.currentThread().interrupt();
            throw new IllegalStateException("interrupted while waiting for " + program + " dev", e);
        }
    }

    private IllegalStateException exited() throws InterruptedException {
        int status = process.waitFor();
        logReader.join(TimeUnit.SECONDS.toMillis(ANSWER_SECONDS));
        return new IllegalStateException(program + " dev has exited with status " + status + ": " + log.toString().strip());
    }

    /**
     * Stops the process, and waits until it has removed its data, even if the thread is interrupted. A process that
     * has not exited after ANSWER_SECONDS is killed.
     */
    void stop() {
        try {
            process.getOutputStream().close();
        } catch (IOException e) {
            // The process has ended.
        }
        if (process.onExit().completeOnTimeout(null, ANSWER_SECONDS, TimeUnit.SECONDS).join() == null) {
            process.destroyForcibly();
        }
    }
}
