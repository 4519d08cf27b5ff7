package fencepost.client.internal.cluster;

import fencepost.client.FencepostException;
import fencepost.client.internal.http.Answer;
import fencepost.client.internal.http.NetworkException;
import fencepost.client.internal.http.Node;
import fencepost.client.internal.json.Document;
import java.nio.charset.StandardCharsets;
import java.util.Set;

/** A failed attempt, and what it says about its call (P10). */
public record Failure(Verdict verdict, Exception error) implements Outcome {
    private static final Set<String> NOT_ACCEPTED = Set.of("no_leader", "shutting_down", "overloaded", "not_ready", "not_live");
    private static final Set<Integer> SETTLING = Set.of(404, 409, 412, 422);
    /** How a node with TLS answers plain HTTP. The words are those of Go's HTTP server, so only a message depends on them. */
    private static final String NEEDS_TLS = "Client sent an HTTP request to an HTTPS server";

    public enum Verdict {
        /** No attempt has changed anything. */
        REFUSED,
        /** This attempt changed nothing, and a retry would fare no better. */
        REJECTED,
        /** This attempt changed nothing. */
        UNAVAILABLE,
        /** This attempt has not left the process. */
        UNSENT,
        /** This attempt may have been applied. */
        UNKNOWN,
        /** This attempt is waiting in a queue, and has to be sent again. */
        QUEUED
    }

    static Failure of(NetworkException e) {
        return new Failure(e.sent() ? Verdict.UNKNOWN : Verdict.UNSENT, e);
    }

    /** Judges an answer that is not the document that was asked for. It quotes no foreign page, which could show our credentials. */
    public static Failure judge(String what, Node node, Answer answer, int sentBytes) {
        int status = answer.status();
        Document problem = problemOf(answer);
        String code = problem.text("code");
        String text = code.isEmpty() ? foreignText(node, answer, sentBytes) : code + ": " + detail(problem, sentBytes);
        if (status < 300 || status >= 500 || code.equals("key_expired")) {
            return new Failure(status == 503 && !code.isEmpty() ? Verdict.UNAVAILABLE : Verdict.UNKNOWN, new FencepostException(text));
        }
        Verdict verdict = !code.isEmpty() && SETTLING.contains(status) ? Verdict.REFUSED : Verdict.REJECTED;
        return new Failure(verdict, new Refusal(what + ": " + text, status, problem));
    }

    /** Returns the empty document unless the answer is a node's error. */
    private static Document problemOf(Answer answer) {
        if (answer.status() < 400 || !answer.header("content-type").startsWith("application/problem+json")) {
            return Document.EMPTY;
        }
        Document problem = Document.parse(answer.body());
        boolean foreign = problem.text("code").isEmpty() || answer.status() == 503 && !NOT_ACCEPTED.contains(problem.text("code"));
        return foreign ? Document.EMPTY : problem;
    }

    private static String foreignText(Node node, Answer answer, int sentBytes) {
        int status = answer.status();
        if (status == 400 && !node.url().secure() && new String(answer.body(), StandardCharsets.UTF_8).startsWith(NEEDS_TLS)) {
            return "status 400: the server at " + node + " accepts only TLS: write its endpoint with https://";
        }
        String size = status == 413 ? " (the request has " + sentBytes + " bytes)" : "";
        return "status " + status + " from a proxy or other server at " + node + ", not from fencepost" + size;
    }

    /** Older nodes leave the size and the limit out of their text. */
    private static String detail(Document problem, int sentBytes) {
        String detail = problem.text(problem.has("detail") ? "detail" : "title");
        if (!problem.text("code").equals("too_large") || !detail.endsWith("larger than allowed")) {
            return detail;
        }
        return detail + " (the request has " + sentBytes + " bytes, and the limit for " + problem.text("field") + " is "
                + problem.number("limit_bytes") + ")";
    }

    boolean silent() {
        return error instanceof NetworkException e && e.silent();
    }

    /** How much this says about the cause. An answer says more than a failed handshake, and that more than a node that is down. */
    int weight() {
        if (verdict != Verdict.UNSENT) {
            return 2;
        }
        return error instanceof NetworkException e && (e.silent() || e.kind() == NetworkException.Kind.UNREACHABLE) ? 0 : 1;
    }
}
