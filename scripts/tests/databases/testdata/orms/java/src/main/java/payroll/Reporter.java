package payroll;

import fencepost.client.LeaseLostException;
import fencepost.client.NotRecordedException;
import fencepost.jdbc.StaleTokenException;
import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.net.Proxy;
import java.net.URI;
import java.net.URLEncoder;
import java.nio.charset.StandardCharsets;
import org.aspectj.lang.ProceedingJoinPoint;
import org.aspectj.lang.annotation.Around;
import org.aspectj.lang.annotation.Aspect;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.core.annotation.Order;
import org.springframework.stereotype.Component;

/** Tells the test what the job does. The test may hold the job there, by not answering. */
@Aspect
@Component
@Order(0)
public class Reporter {
    private final String url;

    Reporter(@Value("${test.url}") String url) {
        this.url = url;
    }

    void report(String event, long token) {
        URI address = URI.create(url + "?token=" + token + "&event=" + URLEncoder.encode(event, StandardCharsets.UTF_8));
        try (InputStream answer = address.toURL().openConnection(Proxy.NO_PROXY).getInputStream()) {
            answer.readAllBytes();
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    @Around("execution(void payroll.Payroll.pay())")
    void reportEnd(ProceedingJoinPoint job) throws Throwable {
        String outcome = "failed";
        try {
            job.proceed();
            outcome = "done";
        } catch (LeaseLostException e) {
            outcome = e instanceof StaleTokenException ? "stale" : "lost";
        } catch (NotRecordedException e) {
            outcome = "not recorded";
        } finally {
            report("ended " + outcome, 0);
        }
    }
}
