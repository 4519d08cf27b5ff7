package fencepost.client.internal.cluster;

import fencepost.client.FencepostException;

/** An error answer of a node that is no refusal, such as no_leader. A proxy's answer is never a NodeError. */
final class NodeError extends FencepostException {
    private static final long serialVersionUID = 1L;

    NodeError(String message) {
        super(message);
    }

    /** Shows the name of the public superclass, because programs can't refer to this internal class. */
    @Override
    public String toString() {
        return FencepostException.class.getName() + ": " + getMessage();
    }
}
