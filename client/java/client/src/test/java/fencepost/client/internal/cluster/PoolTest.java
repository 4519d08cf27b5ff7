package fencepost.client.internal.cluster;

import static org.junit.jupiter.api.Assertions.assertSame;

import fencepost.client.internal.credentials.Credentials;
import fencepost.client.internal.credentials.Tls;
import fencepost.client.internal.credentials.Token;
import fencepost.client.internal.http.BaseUrl;
import fencepost.client.internal.http.NetworkException;
import fencepost.client.internal.http.Node;
import fencepost.client.internal.runtime.Log;
import java.util.List;
import org.junit.jupiter.api.Test;

/** A pool only chooses. Nothing connects to these addresses. */
class PoolTest {
    private static final String FOLLOWER = "http://127.0.0.1:1";
    private static final String LEADER = "http://127.0.0.1:2";

    private final Credentials credentials = new Credentials(new Token("", null), Tls.fixed(null), new Log());
    private final Pool pool = new Pool(List.of(BaseUrl.parse(FOLLOWER), BaseUrl.parse(LEADER)), credentials);
    private final Node follower = pool.nodes().get(0);
    private final Node leader = pool.nodes().get(1);

    @Test
    void itGoesOnToTheLeaderThatAnAnswerNames() throws NetworkException {
        pool.answered(pool.pick(), LEADER);
        assertSame(leader, pool.pick());
    }

    @Test
    void itStaysAwayFromALeaderThatWasSilent() throws NetworkException {
        pool.failed(leader, true);
        pool.answered(pool.pick(), LEADER);
        assertSame(follower, pool.pick());
    }

    @Test
    void itStaysWithAProxyThoughItKnowsTheLeader() throws NetworkException {
        String member = "http://127.0.0.1:3";
        pool.setMembers(List.of(new Endpoint(BaseUrl.parse(member), credentials, pool.network())));
        pool.answered(pool.pick(), member);
        assertSame(follower, pool.pick());
    }
}
