package shop;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import fencepost.junit.FencepostExtension;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;

@SpringBootTest(properties = {"shop.url=${POSTGRES}/empty", "fencepost.endpoints="})
class ReplacedTest {
    @RegisterExtension
    static final FencepostExtension FENCEPOST = new FencepostExtension();

    @ParameterizedTest
    @ValueSource(ints = {1, 2})
    void aReplacedHolderPaysNoFurtherOrder(int stallAt, @Autowired Payroll payroll, @Autowired Report report) {
        AtomicInteger afterSuccessor = new AtomicInteger();

        assertThatThrownBy(() -> payroll.pay(order -> {
            if (order == stallAt) {
                FENCEPOST.replace("payroll").close();
                CompletableFuture.runAsync(() -> payroll.pay(next -> { })).join();
                afterSuccessor.set(CompletableFuture.supplyAsync(report::payments).join()); // this thread is fenced on both pools
            }
        })).hasStackTraceContaining("stale_token"); // Hibernate 7's find returns null, so the job throws its own exception

        assertThat(report.payments()).isPositive().isEqualTo(afterSuccessor.get());
    }
}
