package fencepost.client.internal.lease;

import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.net.SocketException;
import org.junit.jupiter.api.Test;

/** The ten seconds after an interrupted term, on a clock that the test sets. LeadTest has real interrupts. */
class ClosedSocketsTest {
    private final ClosedSockets sockets = new ClosedSockets();
    private final SocketException closed = new SocketException("Closed by interrupt");

    @Test
    void anErrorThatWasSeenDoesNotExtendTheTenSeconds() {
        ClosedSockets.recordInterrupt(closed);
        assertTrue(sockets.explain(closed, 60_000));
        assertTrue(sockets.explain(new IOException(closed), 65_000));
        assertTrue(sockets.explain(new SocketException("another"), 69_999));
        assertFalse(sockets.explain(closed, 70_000));
    }

    @Test
    void anotherInterruptStartsThemAgain() {
        ClosedSockets.recordInterrupt(closed);
        assertTrue(sockets.explain(closed, 60_000));
        ClosedSockets.recordInterrupt(closed);
        assertTrue(sockets.explain(closed, 65_000));
        assertTrue(sockets.explain(closed, 74_999));
        assertFalse(sockets.explain(closed, 75_000));
    }

    @Test
    void theyAlsoFollowInterruptedWorkThatHasCaughtItsError() {
        ClosedSockets.recordInterrupt(null);
        assertFalse(sockets.explain(new IOException("mine"), 60_000));
        assertTrue(sockets.explain(closed, 69_999));
    }

    @Test
    void anInterruptBeforeTheCallDoesNotCount() {
        ClosedSockets.recordInterrupt(closed);
        assertFalse(new ClosedSockets().explain(closed, 60_000));
    }

    @Test
    void nestedCallsEachGetTenSecondsOnce() {
        ClosedSockets inner = new ClosedSockets();
        ClosedSockets.recordInterrupt(closed);
        assertTrue(inner.explain(closed, 60_000));
        assertFalse(inner.explain(closed, 70_000));
        assertTrue(sockets.explain(closed, 70_000));
        assertFalse(sockets.explain(closed, 80_000));
    }

    @Test
    void anInterruptOfAnotherThreadCountsOnlyWithItsError() throws InterruptedException {
        ClosedSockets unrelated = new ClosedSockets();
        Thread other = new Thread(() -> ClosedSockets.recordInterrupt(closed));
        other.start();
        other.join();
        assertFalse(unrelated.explain(new SocketException("another"), 60_000));
        assertTrue(sockets.explain(new IOException(closed), 60_000));
    }

    @Test
    void aCycleAmongCausesEnds() {
        IOException first = new IOException("first");
        first.initCause(new IOException("second", first));
        ClosedSockets.recordInterrupt(first);
        assertFalse(sockets.explain(first, 60_000));
    }
}
