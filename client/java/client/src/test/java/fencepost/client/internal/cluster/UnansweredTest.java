package fencepost.client.internal.cluster;

import static org.junit.jupiter.api.Assertions.assertEquals;

import fencepost.client.internal.credentials.Credentials;
import fencepost.client.internal.credentials.Tls;
import fencepost.client.internal.credentials.Token;
import fencepost.client.internal.http.BaseUrl;
import fencepost.client.internal.http.Node;
import fencepost.client.internal.runtime.Log;
import fencepost.client.internal.runtime.Stopwatch;
import fencepost.client.internal.runtime.Time;
import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

class UnansweredTest {
    private static Attempt sent(Node node, int hoursAgo) {
        long ageMs = hoursAgo * 3_600_000L;
        return new Attempt(node, "", new Stopwatch(Time.now() - ageMs, System.currentTimeMillis() - ageMs));
    }

    @Test
    void anAnswerOvertakesOnlyOtherNodesThatWereAskedBefore() {
        List<BaseUrl> urls = Stream.of(1, 2, 3).map(port -> BaseUrl.parse("http://127.0.0.1:" + port)).toList();
        List<Node> nodes = new Pool(urls, new Credentials(new Token("", null), Tls.fixed(null), new Log())).nodes();
        Unanswered unanswered = new Unanswered();
        unanswered.timedOut(sent(nodes.get(0), 4));
        unanswered.timedOut(sent(nodes.get(1), 3));
        unanswered.timedOut(sent(nodes.get(2), 1));

        unanswered.answered(sent(nodes.get(1), 2));

        assertEquals(List.of(true, false, false), nodes.stream().map(node -> node.overtakenAt() > -Time.FOREVER).toList());
    }
}
