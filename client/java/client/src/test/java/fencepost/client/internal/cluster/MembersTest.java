package fencepost.client.internal.cluster;

import static org.junit.jupiter.api.Assertions.assertSame;

import fencepost.client.internal.credentials.Credentials;
import fencepost.client.internal.credentials.Tls;
import fencepost.client.internal.credentials.Token;
import fencepost.client.internal.http.BaseUrl;
import fencepost.client.internal.http.NetworkException;
import fencepost.client.internal.http.Node;
import fencepost.client.internal.runtime.Log;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.util.List;
import org.junit.jupiter.api.Test;

class MembersTest {
    @Test
    void aNodeThatRefusesAPollKeepsItsTurn() throws IOException, NetworkException {
        try (Socket reserved = new Socket()) {
            reserved.bind(new InetSocketAddress("127.0.0.1", 0)); // bound, but not listening
            BaseUrl closedPort = BaseUrl.parse("http://127.0.0.1:" + reserved.getLocalPort());
            Credentials credentials = new Credentials(new Token("", null), Tls.fixed(null), new Log());
            Pool pool = new Pool(List.of(closedPort, BaseUrl.parse("http://127.0.0.1:1")), credentials);
            Node dead = pool.nodes().get(0);
            Node other = pool.nodes().get(1);

            new Members(pool, null, credentials).poll(dead);
            assertSame(other, pool.pick());
            pool.failed(other, false);
            assertSame(dead, pool.pick());
        }
    }
}
