import fencepost.client.Fencepost;
import java.time.Duration;

/** Runs the job "shared" once for the value in its argument, and prints whether it has run it. */
public class JavaOnce {
    public static void main(String[] args) {
        try (Fencepost fp = Fencepost.fromEnvironment()) {
            System.out.println(fp.lease("shared").ttl(Duration.ofHours(1)).onceFor(args[0]).run(lease -> { }).ran());
        }
    }
}
