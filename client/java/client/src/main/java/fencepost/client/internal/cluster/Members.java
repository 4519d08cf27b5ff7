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

/**
 * Discovers the cluster's members, and adds them to the {@link Pool}, which picks the node for each request. So the
 * client keeps working after the nodes that it was configured with have been replaced (rule C10 in
 * docs/reference/clients.md).
 *
 * <p>While the client is in use, a background task polls one node for the member list. The latest list is the
 * <em>view</em>. Before the client uses a member's address, it <em>meets</em> the member: it checks that our cluster
 * answers at that address. The same task drives the {@link Warmer}, which keeps connections open to the nodes that are
 * not in use, for a failover.
 *
 * <p>Times are on the monotonic clock, {@link Time#now}. The value {@code -Time.FOREVER} means "never".
 */
public final class Members {
    private static final int MAX_MEMBERS = 64;
    /** The timeout of each request and DNS lookup of the background task. */
    private static final long REQUEST_MS = 5000;
    /** The usual interval between polls. The first few polls come sooner. */
    private static final long MAX_POLL_PAUSE_MS = 5000;
    /** While renewals take at least this long, polls are SLOW_POLL_PAUSE_MS apart, so that they add less load. */
    private static final long SLOW_RENEWAL_MS = 250;
    private static final long SLOW_POLL_PAUSE_MS = 20_000;
    /** How long a poll waits for a busy connection to become idle, before it opens a new one. */
    private static final long MAX_BUSY_WAIT_MS = 5000;
    /** How often the poll checks for an idle connection during that wait. */
    private static final long BUSY_STEP_MS = 100;
    /** The longest interval between two rounds of meetings. A round tries to meet all members in the view. */
    private static final long MAX_MEETING_PAUSE_MS = 600_000;
    /** The least delay before a poll, so that a program that makes only one quick call never polls. */
    private static final long SHORT_USE_MS = 100;
    /**
     * Asks one node for its own list of the members. With "return=minimal", the node does not probe them, so this is
     * cheap.
     */
    private static final Request POLL =
            Request.of("GET", "/v1/cluster?consistency=stale").header("Prefer", "return=minimal").purpose(Purpose.CHECK);

    /** When a repeated task is next due. The interval doubles each time, up to a maximum. */
    private static final class Schedule {
        private long pauseMs = 250;
        private long next;

        void advance(long maxMs) {
            pauseMs = Math.min(2 * pauseMs, maxMs);
            next = Time.now() + pauseMs;
        }
    }

    /** A member list: the cluster's ID, the log index of the node that reported the list, and the members' URLs. */
    private record View(String cluster, long index, List<BaseUrl> urls) { }

    private final Pool pool;
    private final Warmer warmer;
    private final Credentials credentials;
    /** How many calls, leases and watches are between {@link #follow} and {@link #unfollow}. */
    private final AtomicInteger users = new AtomicInteger();
    /** When {@link #unfollow} was last called. */
    private volatile long lastUsed;
    private volatile boolean renewalsSlow;
    private volatile long polledAt = -Time.FOREVER;
    /**
     * The digest of the member list in the view, from the header Fencepost-Members. It is empty if the node sent
     * none.
     */
    private volatile String digest = "";
    /** When the latest renewal was answered, if its answer had the same digest. Otherwise it is far in the past. */
    private volatile long confirmedAt = -Time.FOREVER;
    private volatile boolean closed;
    /**
     * Set while the background task is scheduled or running. Only the thread that has set it, and that task, use the
     * fields below.
     */
    private final AtomicBoolean polling = new AtomicBoolean();
    private final Schedule polls = new Schedule();
    /** When the next round of meetings is due. */
    private Schedule meetings = new Schedule();
    private View view = new View("", 0, List.of());
    /** Whether any member has ever disappeared from the view. */
    private boolean anyLeft;

    Members(Pool pool, Warmer warmer, Credentials credentials) {
        this.pool = pool;
        this.warmer = warmer;
        this.credentials = credentials;
    }

    /**
     * Registers a user of the client until {@link #unfollow}. Polls run only while there are users, so an idle client
     * sends nothing.
     */
    public void follow() {
        users.incrementAndGet();
        scheduleIfNeeded();
    }

    public void unfollow() {
        lastUsed = Time.now();
        users.decrementAndGet();
    }

    /** Records how long the latest renewal took, including its retries. */
    public void noteRenewal(long tookMs) {
        renewalsSlow = tookMs >= SLOW_RENEWAL_MS;
    }

    /** Records whether a renewal's answer shows an unchanged member list. If so, the next poll can be skipped. */
    void noteDigest(Answer answer) {
        boolean unchanged = !digest.isEmpty() && digest.equals(answer.header("fencepost-members"));
        confirmedAt = unchanged ? Time.now() : -Time.FOREVER;
    }

    void close() {
        closed = true;
    }

    private boolean inUse() {
        // The client also counts as in use just after a call, so that a program that makes many quick calls does poll.
        return !closed && (users.get() > 0 || Time.now() - lastUsed < SHORT_USE_MS / 2);
    }

    private void scheduleIfNeeded() {
        if (!polling.get() && inUse() && polling.compareAndSet(false, true)) {
            Threads.after(Math.max(SHORT_USE_MS, polls.next - Time.now()), () -> Threads.start(this::run));
        }
    }

    /** The background task: it polls once, and schedules itself again. */
    private void run() {
        try {
            if (inUse()) {
                polls.advance(MAX_POLL_PAUSE_MS);
                pollUnlessBusy();
            }
        } catch (NetworkException e) {
            // A local failure, such as a lack of file descriptors. The next poll tries again.
        } finally {
            polling.set(false);
            scheduleIfNeeded();
        }
    }

    /**
     * Polls the node in use, unless a recent renewal has confirmed the member list, or polls are being throttled. If
     * all connections to the node are busy, it first waits a while for one, so that a poll does not cost a slow node a
     * TLS handshake (C25).
     */
    private void pollUnlessBusy() throws NetworkException {
        long began = Time.now();
        // A recent renewal has confirmed the list, and renewals are fast. So skip the request, and do only a poll's
        // other work.
        if (began - confirmedAt < MAX_POLL_PAUSE_MS && !renewalsSlow) {
            polledAt = began;
            warmer.warm(pool.pick());
            adopt(view); // a member that could not be met may be due for another try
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

    /** Returns whether to skip a poll, because renewals are slow and the last poll was recent. */
    boolean givesWay() {
        return renewalsSlow && Time.now() - polledAt < SLOW_POLL_PAUSE_MS;
    }

    /** Asks the node for the member list, and adopts the list unless it is empty or older than the view. */
    void poll(Node node) throws NetworkException {
        credentials.refresh();
        String token = credentials.token();
        polledAt = Time.now();
        Answer answer;
        try {
            answer = node.exchange(POLL.bearer(token), REQUEST_MS);
        } catch (NetworkException e) {
            if (e.local()) {
                throw e;
            }
            // Switch to another node now. Between renewals, no other request would notice that this one has failed.
            pool.failed(node, e.silent());
            return;
        }
        long tookMs = Time.now() - polledAt;
        // Record whether the node accepted the auth token.
        credentials.note(token, answer.status());
        Document cluster = answer.status() == 200 ? Document.parse(answer.body()) : Document.EMPTY;
        // The node is failing, or was removed from the cluster. Switch to another one (false: it did not time out).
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

    /** Returns the members' URLs from a poll's answer. They are sorted, so that two lists can be compared. */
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

    /**
     * Makes {@code next} the view. If a round of meetings is due, it meets the members, and passes those that it has
     * met to the pool. A changed member list makes a round due immediately.
     */
    private void adopt(View next) throws NetworkException {
        if (!next.urls.equals(view.urls)) {
            meetings = new Schedule();
        }
        anyLeft |= !next.urls.containsAll(view.urls);
        view = next;

        // Configured nodes are those whose URLs the program gave. Strangers are configured nodes that are not in the
        // member list. If several endpoints are configured and all are strangers, they are taken to be gateways in
        // front of the cluster.
        List<Node> configured = pool.configured().stream().flatMap(endpoint -> endpoint.nodes().stream()).toList();
        List<Node> strangers = configured.stream().filter(node -> !isMember(node)).toList();
        boolean gateways = pool.configured().size() > 1 && strangers.size() == configured.size();
        // Meet nobody if the client uses gateways and no member has ever left, or if the next round is not due yet.
        if (gateways && !anyLeft || Time.now() < meetings.next) {
            return;
        }
        List<Endpoint> members = new ArrayList<>();
        for (BaseUrl url : view.urls) {
            meet(url).ifPresent(members::add);
        }
        pool.setMembers(members);
        meetings.advance(MAX_MEETING_PAUSE_MS);
        // Once a member has left, a stranger may be that former member.
        if (anyLeft) {
            demoteIfGone(strangers);
        }
    }

    /** Returns whether the view lists this node, by its host name or by its IP address. */
    private boolean isMember(Node node) {
        BaseUrl url = node.url();
        return view.urls.contains(url) || view.urls.contains(new BaseUrl(url.secure(), node.address().getHostAddress(), url.port(), ""));
    }

    /**
     * Returns the endpoint for a member's URL, if the pool already has it, or if our cluster answers there. A member's
     * address in a private network may belong to another machine in the client's network. So the client sends no auth
     * token there until /livez has answered with our cluster's ID.
     */
    private Optional<Endpoint> meet(BaseUrl url) throws NetworkException {
        for (Endpoint known : pool.endpoints()) {
            if (known.url().equals(url)) {
                return Optional.of(known);
            }
        }
        Endpoint endpoint = new Endpoint(url, credentials, pool.network());
        // Look up the host name in DNS now (0: accept no earlier result).
        Threads.await(endpoint.refresh(0), REQUEST_MS);
        for (Node node : endpoint.nodes()) {
            Answer answer = ask(node, Request.of("GET", "/livez").purpose(Purpose.CHECK));
            if (answer != null && answer.header("fencepost-cluster").equals(view.cluster)) {
                return Optional.of(endpoint);
            }
        }
        return Optional.empty();
    }

    /**
     * Checks each node, and marks it as failed if it no longer serves, so that the pool tries it last and renewals lose
     * no time on it.
     */
    private void demoteIfGone(List<Node> nodes) throws NetworkException {
        for (Node node : nodes) {
            Answer answer = ask(node, Request.of("GET", "/readyz").purpose(Purpose.CHECK));
            if (answer == null || answer.status() >= 500) {
                // true: treat the node like one that has timed out, which the pool avoids for longer.
                pool.failed(node, true);
            }
        }
    }

    /**
     * Sends one request. Returns null if the node doesn't answer, and throws only if the failure is local to this
     * process.
     */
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
