package fencepost.client.internal;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import fencepost.client.Fencepost;
import fencepost.client.LeaseRequest;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.NoSuchAlgorithmException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import javax.net.ssl.SSLContext;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/** Bad settings are refused before anything is sent. */
class ClientBuilderTest {
    private static Fencepost.Builder builder(Map<String, String> environment) {
        return new ClientBuilder(() -> environment);
    }

    private static void assertRefused(String cause, Executable call) {
        String message = assertThrows(IllegalArgumentException.class, call).getMessage();
        assertTrue(message.contains(cause), message);
        assertFalse(message.contains("s3cret"), message);
    }

    @ParameterizedTest
    @CsvSource(delimiter = '|', textBlock = """
            ' , '                          | no endpoints
            http://a:7001 http://b:7001    | separate several by commas
            ftp://a                        | not one URL
            http://a:70000                 | port
            http://a:7001/v1               | must not end in /v1
            http://a:7001?token=s3cret     | query
            http://me:s3cret,s3cret@a:7001 | user or password
            """)
    void badEndpoints(String endpoints, String cause) {
        assertRefused(cause, builder(Map.of()).endpoints(endpoints)::build);
        assertRefused(cause, builder(Map.of("FENCEPOST_ENDPOINTS", endpoints))::build);
    }

    @Test
    void badCredentials(@TempDir Path dir) {
        Path missing = dir.resolve("missing");
        assertRefused("no such file", builder(Map.of()).authTokenFile(missing)::build);
        assertRefused("no such file", builder(Map.of()).endpoints("https://a").tlsCa(missing)::build);
        assertRefused("not both", builder(Map.of("FENCEPOST_AUTH_TOKEN", "s3cret", "FENCEPOST_AUTH_TOKEN_FILE", "file"))::build);
        assertRefused("not a token", builder(Map.of("FENCEPOST_AUTH_TOKEN_FILE", "fp_s3cret"))::build);
        assertRefused("together", builder(Map.of("FENCEPOST_TLS_CERT", "file")).endpoints("https://a")::build);
    }

    @Test
    void aFileInUtf16IsRefusedWithItsCure(@TempDir Path dir) throws IOException {
        Path token = Files.writeString(dir.resolve("token"), "\uFEFFs3cret\r\n", StandardCharsets.UTF_16LE);
        assertRefused("save it as UTF-8", builder(Map.of()).authTokenFile(token)::build);
        String pem = "\uFEFF-----BEGIN CERTIFICATE-----\r\nAAAA\r\n-----END CERTIFICATE-----\r\n";
        Path certificate = Files.writeString(dir.resolve("ca.pem"), pem, StandardCharsets.UTF_16LE);
        assertRefused("save it as UTF-8", builder(Map.of()).endpoints("https://a").tlsCa(certificate)::build);
        assertRefused("save it as UTF-8", builder(Map.of()).endpoints("https://a").tlsCertificate(certificate, certificate)::build);
    }

    @Test
    void tlsSettingsCountFromEachSource() throws NoSuchAlgorithmException {
        Path file = Path.of("file");
        assertUrls("[https://a:1]", builder(Map.of("FENCEPOST_TLS_CA", "file")).endpoints("a:1"));
        assertUrls("[https://a:1]", builder(Map.of()).tlsCa(file).endpoints("a:1"));
        assertUrls("[https://a:1]", builder(Map.of()).tlsCertificate(file, file).endpoints("a:1"));
        assertUrls("[https://a:1]", builder(Map.of()).sslContext(SSLContext.getDefault()).endpoints("a:1"));
        assertUrls("[http://a:1]", builder(Map.of("FENCEPOST_TLS_CA", "")).endpoints("a:1"));
    }

    @Test
    void anAuthTokenCountsFromEachSource() {
        assertUrls("[https://a:1]", builder(Map.of("FENCEPOST_TLS_CA", "")).authToken("s3cret").endpoints("a:1"));
        assertUrls("[https://a:1]", builder(Map.of()).authTokenFile(Path.of("missing")).endpoints("a:1"));
        assertUrls("[https://a:1]", builder(Map.of("FENCEPOST_AUTH_TOKEN", "s3cret", "FENCEPOST_ENDPOINTS", "a:1")));
        assertUrls("[https://a:1]", builder(Map.of("FENCEPOST_AUTH_TOKEN_FILE", "missing")).endpoints("a:1"));
    }

    @Test
    void anEmptyAuthTokenDoesNotCount() {
        assertUrls("[http://a:1]", builder(Map.of("FENCEPOST_AUTH_TOKEN", " ", "FENCEPOST_AUTH_TOKEN_FILE", "")).endpoints("a:1"));
        assertUrls("[http://a:1]", builder(Map.of("FENCEPOST_AUTH_TOKEN", "s3cret")).authToken(" ").endpoints("a:1"));
        assertUrls("[http://a:1]", builder(Map.of("FENCEPOST_AUTH_TOKEN_FILE", "missing")).authToken("").endpoints("a:1"));
    }

    @ParameterizedTest
    @CsvSource(delimiter = '|', textBlock = """
            LocalHost:1,127.0.0.1:1,[::1]:1 | [http://localhost:1, http://127.0.0.1:1, http://[::1]:1]
            127.255.100.19:1/prefix         | [http://127.255.100.19:1/prefix]
            localhost:1,a:1                 | [https://localhost:1, https://a:1]
            localhost:1,http://a:1          | [http://localhost:1, http://a:1]
            a:1,http://b:1                  | [https://a:1, http://b:1]
            localhost.:1                    | [https://localhost.:1]
            a.localhost:1                   | [https://a.localhost:1]
            127.0.0.1.example:1             | [https://127.0.0.1.example:1]
            127.0.0.01:1                    | [https://127.0.0.01:1]
            127.0.0.256:1                   | [https://127.0.0.256:1]
            127.1:1                         | [https://127.1:1]
            128.0.0.1:1                     | [https://128.0.0.1:1]
            [0:0:0:0:0:0:0:1]:1             | [https://[0:0:0:0:0:0:0:1]:1]
            [::ffff:127.0.0.1]:1            | [https://[::ffff:127.0.0.1]:1]
            """)
    void anAuthTokenForAnotherMachineMeansTls(String endpoints, String want) {
        assertUrls(want, builder(Map.of()).authToken("s3cret").endpoints(endpoints));
    }

    @Test
    void anAuthTokenAddsNoWarningAboutAnExplicitHttp() {
        assertEquals(List.of(), ((ClientBuilder) builder(Map.of()).authToken("s3cret").endpoints("a:1,http://b:1")).suspectUrls());
        assertEquals(List.of("http://b:1"), ((ClientBuilder) builder(Map.of()).endpoints("https://a:1,http://b:1")).suspectUrls());
    }

    @Test
    void anEndpointWithoutASchemeUsesTlsIfAnotherDoes() {
        assertUrls("[https://[::1]:1, https://b:1, http://c:1]", builder(Map.of()).endpoints(" [::1]:1 , HTTPS://b:1", "http://c:1"));
        assertUrls("[http://a:1, http://https:1]", builder(Map.of()).endpoints("a:1,https:1"));
    }

    @Test
    void theDefaultEndpointsStayPlain() {
        assertUrls("[http://127.0.0.1:7001, http://127.0.0.1:7002, http://127.0.0.1:7003]", builder(Map.of("FENCEPOST_TLS_CA", "file")));
    }

    private static void assertUrls(String want, Fencepost.Builder builder) {
        assertEquals(want, ((ClientBuilder) builder).urls().toString());
    }

    @Test
    void badRequests() {
        try (Fencepost client = builder(Map.of()).endpoints("http://unused.invalid").build()) {
            LeaseRequest lease = client.lease("job");
            assertRefused("TTL", () -> lease.ttl(Duration.ofMillis(10)));
            assertRefused("wait", () -> lease.waitUpTo(Duration.ofSeconds(-1)));
            assertRefused("slots", () -> lease.slots(0));
            assertRefused("slots", () -> lease.slots(2).oncePer(Duration.ofDays(1)));
            assertRefused("limit is 128", () -> lease.onceFor("x".repeat(129)));
        }
    }
}
