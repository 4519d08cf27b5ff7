package fencepost.client.internal.cluster;

import fencepost.client.internal.credentials.Credentials;
import fencepost.client.internal.http.Answer;
import fencepost.client.internal.http.BaseUrl;
import fencepost.client.internal.http.NetworkException;
import fencepost.client.internal.http.Node;
import fencepost.client.internal.http.Purpose;
import fencepost.client.internal.http.Request;
import fencepost.client.internal.json.Document;
import fencepost.client.internal.runtime.Threads;
import fencepost.client.internal.runtime.Time;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;

/** Follows the cluster's members while the client is in use, so that it outlives the nodes that it was given (C10). */
public final class Members {
    private static final int MAX_MEMBERS = 64;
    private static final long REQUEST_MS = 5000;
    private static final long MAX_POLL_PAUSE_MS = 5000;
    /** While renewals take this long, polls give way to them, and are SLOW_POLL_PAUSE_MS apart. */
    private static final long SLOW_RENEWAL_MS = 250;
    private static final long SLOW_POLL_PAUSE_MS = 20_000;
    private static final long MAX_BUSY_WAIT_MS = 5000;
    private static final long BUSY_STEP_MS = 100;
    private static final long MAX_MEETING_PAUSE_MS = 600_000;
    /** A program that makes one quick call needs no members. */
    private static final long SHORT_USE_MS = 100;
    private static final Request POLL =
            Request.of("GET", "/v1/cluster?consistency=stale").header("Prefer", "return=minimal").purpose(Purpose.CHECK);

    /** Pauses that double. */
    private static final class Schedule {
        private long pauseMs = 250;
        private long next;

        void advance(long maxMs) {
            pauseMs = Math.min(2 * pauseMs, maxMs);
            next = Time.now() + pauseMs;
        }
    }

    private record View(String cluster, long index, List<BaseUrl> urls) { }

    private final Pool pool;
    private final Warmer warmer;
    private final Credentials credentials;
    private final AtomicInteger users = new AtomicInteger();
    private volatile long lastUsed;
    private volatile boolean renewalsSlow;
    private volatile long polledAt = -Time.FOREVER;
    /** The digest of the members in the view, and when a renewal last had the same. An older node sends none. */
    private volatile String digest = "";
    private volatile long confirmedAt = -Time.FOREVER;
    private volatile boolean closed;
    /** Whoever sets this may use the fields below. */
    private final AtomicBoolean polling = new AtomicBoolean();
    private final Schedule polls = new Schedule();
    private Schedule meetings = new Schedule();
    private View view = new View("", 0, List.of());
    private boolean anyLeft;

    Members(Pool pool, Warmer warmer, Credentials credentials) {
        this.pool = pool;
        this.warmer = warmer;
        this.credentials = credentials;
    }

    /** Polls until unfollow is called. An idle client sends nothing. */
    public void follow() {
        users.incrementAndGet();
        scheduleIfNeeded();
    }

    public void unfollow() {
        lastUsed = Time.now();
        users.decrementAndGet();
    }

    /** Takes how long the latest renewal has taken, with all its attempts. */
    public void noteRenewal(long tookMs) {
        renewalsSlow = tookMs >= SLOW_RENEWAL_MS;
    }

    /** Takes the answer to a renewal, which can make the next poll needless. */
    void noteDigest(Answer answer) {
        boolean unchanged = !digest.isEmpty() && digest.equals(answer.header("fencepost-members"));
        confirmedAt = unchanged ? Time.now() : -Time.FOREVER;
    }

    void close() {
        closed = true;
    }

    private boolean inUse() {
        return !closed && (users.get() > 0 || Time.now() - lastUsed < SHORT_USE_MS / 2);
    }

    private void scheduleIfNeeded() {
        if (!polling.get() && inUse() && polling.compareAndSet(false, true)) {
            Threads.after(Math.max(SHORT_USE_MS, polls.next - Time.now()), () -> Threads.start(this::run));
        }
    }

    private void run() {
        try {
            if (inUse()) {
                polls.advance(MAX_POLL_PAUSE_MS);
                pollUnlessBusy();
            }
        } catch (NetworkException e) {
            // The next poll may go better.
        } finally {
            polling.set(false);
            scheduleIfNeeded();
        }
    }

    /** It waits a while for a busy connection, so that a slow node gets no handshake for the sake of a poll (C25). */
    private void pollUnlessBusy() throws NetworkException {
        long began = Time.now();
        if (began - confirmedAt < MAX_POLL_PAUSE_MS && !renewalsSlow) {
            polledAt = began;
            warmer.warm(pool.pick());
            adopt(view); // a member that did not answer may be due for another check
            return;
        }
        while (inUse() && !givesWay()) {
            Node node = pool.pick();
            if (!node.allBusy() || Time.now() - began >= MAX_BUSY_WAIT_MS) {
                poll(node);
                return;
            }
            Threads.sleep(BUSY_STEP_MS);
        }
    }

    boolean givesWay() {
        return renewalsSlow && Time.now() - polledAt < SLOW_POLL_PAUSE_MS;
    }

    private void poll(Node node) throws NetworkException {
        credentials.refresh();
        String token = credentials.token();
        polledAt = Time.now();
        Answer answer = ask(node, POLL.bearer(token));
        long tookMs = Time.now() - polledAt;
        if (answer == null) {
            pool.failed(node, true); // between renewals, nothing else would leave this node
            return;
        }
        credentials.note(token, answer.status());
        Document cluster = answer.status() == 200 ? Document.parse(answer.body()) : Document.EMPTY;
        if (answer.status() >= 500 || cluster.flag("removed")) {
            pool.failed(node, false);
            return;
        }
        warmer.afterPoll(node, tookMs);
        View next = new View(cluster.text("cluster_id"), cluster.number("index"), urls(cluster, node.url().secure()));
        boolean lags = next.cluster.equals(view.cluster) && next.index < view.index;
        if (!next.cluster.isEmpty() && !next.urls.isEmpty() && !lags) {
            digest = answer.header("fencepost-members");
            adopt(next);
        }
    }

    private static List<BaseUrl> urls(Document cluster, boolean secure) {
        List<BaseUrl> urls = new ArrayList<>();
        for (Document member : cluster.objects("nodes")) {
            try {
                urls.add(BaseUrl.parse((secure ? "https://" : "http://") + member.text("http_addr")));
            } catch (IllegalArgumentException e) {
                // A member without a usable address must not hide the others.
            }
        }
        return urls.stream().sorted(Comparator.comparing(BaseUrl::toString)).limit(MAX_MEMBERS).toList();
    }

    private void adopt(View next) throws NetworkException {
        if (!next.urls.equals(view.urls)) {
            meetings = new Schedule();
        }
        anyLeft |= !next.urls.containsAll(view.urls);
        view = next;

        // Several endpoints of which none is a member are gateways. The client stays with them until a member leaves.
        List<Node> configured = pool.configured().stream().flatMap(endpoint -> endpoint.nodes().stream()).toList();
        List<Node> strangers = configured.stream().filter(node -> !isMember(node)).toList();
        boolean gateways = pool.configured().size() > 1 && strangers.size() == configured.size();
        if (gateways && !anyLeft || Time.now() < meetings.next) {
            return;
        }
        List<Endpoint> members = new ArrayList<>();
        for (BaseUrl url : view.urls) {
            meet(url).ifPresent(members::add);
        }
        pool.setMembers(members);
        meetings.advance(MAX_MEETING_PAUSE_MS);
        if (anyLeft) {
            demoteIfGone(strangers);
        }
    }

    private boolean isMember(Node node) {
        BaseUrl url = node.url();
        return view.urls.contains(url) || view.urls.contains(new BaseUrl(url.secure(), node.address().getHostAddress(), url.port(), ""));
    }

    /** An address in a private network can be somebody else's from here. So it gets no credentials until it has named our cluster. */
    private Optional<Endpoint> meet(BaseUrl url) throws NetworkException {
        for (Endpoint known : pool.endpoints()) {
            if (known.url().equals(url)) {
                return Optional.of(known);
            }
        }
        Endpoint endpoint = new Endpoint(url, credentials, pool.network());
        Threads.await(endpoint.refresh(0), REQUEST_MS);
        for (Node node : endpoint.nodes()) {
            Answer answer = ask(node, Request.of("GET", "/livez").purpose(Purpose.CHECK));
            if (answer != null && answer.header("fencepost-cluster").equals(view.cluster)) {
                return Optional.of(endpoint);
            }
        }
        return Optional.empty();
    }

    /** Moves nodes to the back that don't serve any more, so that a renewal loses no time with them. */
    private void demoteIfGone(List<Node> nodes) throws NetworkException {
        for (Node node : nodes) {
            Answer answer = ask(node, Request.of("GET", "/readyz").purpose(Purpose.CHECK));
            if (answer == null || answer.status() >= 500) {
                pool.failed(node, true);
            }
        }
    }

    /** Returns null if the node doesn't answer. It throws if the fault is this process's. */
    private static Answer ask(Node node, Request request) throws NetworkException {
        try {
            return node.exchange(request, REQUEST_MS);
        } catch (NetworkException e) {
            if (e.local()) {
                throw e;
            }
            return null;
        }
    }
}
