package fencepost.client.internal.cluster;

import fencepost.client.RefusedException;
import fencepost.client.internal.json.Document;

/**
 * The internal subclass of {@link RefusedException}. It adds the <em>problem</em>: the JSON body of the node's error
 * answer, which is empty if a proxy has refused the request.
 */
public final class Refusal extends RefusedException {
    private static final long serialVersionUID = 1L;

    private final transient Document problem;

    Refusal(String message, int status, Document problem) {
        super(message, status, problem.has("code") ? problem.text("code") : null);
        this.problem = problem;
    }

    public Document problem() {
        return problem;
    }

    /** Returns whether the refusal has this error code. */
    public boolean is(String code) {
        return problem.text("code").equals(code);
    }

    /** Shows the name of the public superclass, because programs can't refer to this internal class. */
    @Override
    public String toString() {
        return RefusedException.class.getName() + ": " + getMessage();
    }
}
