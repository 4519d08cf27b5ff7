package fencepost.client.internal.cluster;

import fencepost.client.FencepostException;
import fencepost.client.internal.http.Answer;
import fencepost.client.internal.http.NetworkException;
import fencepost.client.internal.http.Node;
import fencepost.client.internal.json.Document;
import java.nio.charset.StandardCharsets;
import java.util.Set;

/**
 * A failed attempt. Its verdict says whether the request may have been applied, which decides whether the call retries
 * and what it reports (promise P10 in docs/reference/promises.md).
 *
 * @param error the cause, or null if the verdict is QUEUED
 */
public record Failure(Verdict verdict, Exception error) implements Outcome {
    /**
     * The error codes with which a node answers 503, and so says that nothing was applied. A 503 without one of these
     * codes comes from a proxy.
     */
    private static final Set<String> NOT_ACCEPTED = Set.of("no_leader", "shutting_down", "overloaded", "not_ready", "not_live");
    /**
     * The statuses with which a node confirms that no attempt of the call has changed anything, not even an earlier
     * one.
     */
    private static final Set<Integer> SETTLING = Set.of(404, 409, 412, 422);
    /**
     * How a node with TLS answers plain HTTP. The text is that of Go's HTTP server, so we use it only to improve an
     * error message.
     */
    private static final String NEEDS_TLS = "Client sent an HTTP request to an HTTPS server";

    public enum Verdict {
        /** The cluster has refused the call: neither this attempt nor an earlier one has changed anything. */
        REFUSED,
        /**
         * A node or a proxy has refused this attempt, and would refuse a retry. An earlier attempt may have been
         * applied.
         */
        REJECTED,
        /** The node could not serve this attempt, which changed nothing. A retry may succeed. */
        UNAVAILABLE,
        /** The request was not sent, for example because the connection could not be made. */
        UNSENT,
        /** This attempt may have been applied. */
        UNKNOWN,
        /** The request is an acquire that is waiting in a lease's queue, and it is time to send it again. */
        QUEUED
    }

    static Failure of(NetworkException e) {
        return new Failure(e.sent() ? Verdict.UNKNOWN : Verdict.UNSENT, e);
    }

    /**
     * Classifies an answer that is not the expected success. The error never quotes a body that is not fencepost's,
     * because a proxy's error page could show our credentials.
     *
     * @param what describes the call in the error message
     * @param sentBytes the size of the request's body, for the message that it was too large
     */
    public static Failure judge(String what, Node node, Answer answer, int sentBytes) {
        int status = answer.status();
        Document problem = problemOf(answer);
        String code = problem.text("code");
        // Only a node's error answer has a code. Without one, the answer is foreign: it comes from a proxy or another
        // server.
        String text = code.isEmpty() ? foreignText(node, answer, sentBytes) : code + ": " + detail(problem);
        // Three kinds of answer are not refusals: a 2xx with an unexpected body, a server error, and an expired
        // idempotency key. A node's own 503 shows that nothing was applied. After all the others, the outcome is
        // unknown.
        if (status < 300 || status >= 500 || code.equals("key_expired")) {
            FencepostException error = code.isEmpty() ? new FencepostException(text) : new NodeError(text);
            return new Failure(status == 503 && !code.isEmpty() ? Verdict.UNAVAILABLE : Verdict.UNKNOWN, error);
        }
        Verdict verdict = !code.isEmpty() && SETTLING.contains(status) ? Verdict.REFUSED : Verdict.REJECTED;
        return new Failure(verdict, new Refusal(what + ": " + text, status, problem));
    }

    /**
     * Returns the JSON body of a node's error answer. For any other answer, such as a proxy's, it returns the empty
     * document.
     */
    private static Document problemOf(Answer answer) {
        if (answer.status() < 400 || !answer.header("content-type").startsWith("application/problem+json")) {
            return Document.EMPTY;
        }
        Document problem = Document.parse(answer.body());
        // A proxy can use this content type too. The body is not a node's if it has no code, or is a 503 with an
        // unknown code.
        boolean foreign = problem.text("code").isEmpty() || answer.status() == 503 && !NOT_ACCEPTED.contains(problem.text("code"));
        return foreign ? Document.EMPTY : problem;
    }

    /** Returns the error message for an answer that did not come from fencepost's API. */
    private static String foreignText(Node node, Answer answer, int sentBytes) {
        int status = answer.status();
        if (status == 400 && !node.url().secure() && new String(answer.body(), StandardCharsets.UTF_8).startsWith(NEEDS_TLS)) {
            return "status 400: the server at " + node + " accepts only TLS: write its endpoint with https://";
        }
        String size = status == 413 ? " (the request has " + sentBytes + " bytes)" : "";
        return "status " + status + " from a proxy or other server at " + node + ", not from fencepost" + size;
    }

    /** Returns the node's error text. */
    private static String detail(Document problem) {
        return problem.text(problem.has("detail") ? "detail" : "title");
    }

    /** Returns whether the attempt failed because the node did not answer in time. */
    boolean silent() {
        return error instanceof NetworkException e && e.silent();
    }
}
