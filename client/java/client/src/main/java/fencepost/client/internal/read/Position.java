package fencepost.client.internal.read;

import fencepost.client.Event;
import fencepost.client.FencepostException;
import fencepost.client.RefusedException;
import fencepost.client.internal.cluster.Pool;
import fencepost.client.internal.http.Node;
import fencepost.client.internal.http.Request;
import fencepost.client.internal.json.Document;
import java.util.ArrayDeque;
import java.util.Optional;
import java.util.Queue;

/**
 * Tracks how far a watch has read, so that a new stream can resume without gaps or duplicates (rule C13 in
 * docs/reference/clients.md). It also queues the events until the program takes them.
 *
 * <p>One log entry can cause several events, which share its index. The stream consists of server-sent events, and only
 * the entry's last one has the field "id", which is that index. A new stream resumes after the last id that was
 * received. So if a stream breaks in the middle of an entry, the next stream repeats that entry from its first event.
 * This class counts the entry's events to drop the duplicates.
 */
final class Position implements Subscriber {
    private static final long UNKNOWN = -1;

    private final Pool pool;
    /** The events that the program has not taken yet. */
    private final Queue<Event> pending = new ArrayDeque<>();
    /**
     * All events up to this log index have been received. If the program gave no index to start from, it is UNKNOWN
     * until the first id arrives.
     */
    private long done;
    /** The log index of the entry whose events are being received. */
    private long entryIndex;
    /** How many events of that entry were queued, from any stream. */
    private int entryTaken;
    /** How many events of that entry the current stream has delivered. */
    private int entryRead;
    /** How many messages have arrived on all streams together, and how many of them before the current stream. */
    private long messages;
    private long messagesBefore;
    /** How many streams were refused as "compacted" since one last delivered more than its first message. */
    private int compactions;

    /** Creates a position before the log index {@code from}. With 0, the watch starts with the events from now on. */
    Position(Pool pool, long from) {
        this.pool = pool;
        done = from == 0 ? UNKNOWN : from - 1;
    }

    Queue<Event> pending() {
        return pending;
    }

    @Override
    public long messages() {
        return messages;
    }

    @Override
    public boolean canReconnect() {
        return done != UNKNOWN;
    }

    /** Prepares for a new stream, and returns the request with the header that makes the stream resume here. */
    @Override
    public Request resume(Request request) {
        entryRead = 0;
        messagesBefore = messages;
        return canReconnect() ? request.header("Last-Event-ID", Long.toString(done)) : request;
    }

    /** Handles one message of the stream: it queues the event if that is new, and advances the position. */
    @Override
    public void take(String name, String id, String data) {
        Document document = data == null ? Document.EMPTY : Document.parse(data);
        if ("compacted".equals(name)) {
            throw new RefusedException("watch: compacted: the events before index " + document.number("oldest") + " are no longer kept",
                    410, "compacted");
        }
        // A node's data always has an index, and its ids are numbers. So data without an index, or another kind of id,
        // comes from some other server.
        if (data != null && !data.isEmpty() && !document.has("index") || id != null && !id.matches("\\d{1,18}")) {
            throw new FencepostException("the stream is not fencepost's");
        }
        long index = document.number("index");
        // Queue the event if its entry comes after those that are complete, and it is no duplicate. A message without
        // data has the index 0, and is skipped.
        if (index > Math.max(done, 0) && isNew(index)) {
            pending.add(new Event(index, document.text("kind"), document.text("name"), document.text("key"), document.text("holder"),
                    document.number("token"), document.number("version"), document.text("reason"), document.textMap("metadata")));
        }
        if (id != null) {
            done = Math.max(done, Long.parseLong(id));
        }
        messages++;
        if (messages > messagesBefore + 1) {
            compactions = 0;
        }
    }

    @Override
    public Retry failed(Exception error, Node node) {
        if (!(error instanceof RefusedException refused) || !refused.code().equals(Optional.of("compacted"))) {
            return Retry.UNDECIDED;
        }
        // Nodes differ in how far back they keep events, so fail only after as many refusals as there are nodes.
        compactions++;
        if (compactions >= pool.nodes().size()) {
            throw refused;
        }
        return Retry.AFTER_BACKOFF;
    }

    /** Counts an event of the entry with this index, and returns false if an earlier stream has already delivered it. */
    private boolean isNew(long index) {
        if (index != entryIndex) {
            entryIndex = index;
            entryTaken = 0;
            entryRead = 0;
        }
        entryRead++;
        if (entryRead <= entryTaken) {
            return false;
        }
        entryTaken++;
        return true;
    }
}
