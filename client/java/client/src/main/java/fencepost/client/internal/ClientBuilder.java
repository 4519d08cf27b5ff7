package fencepost.client.internal;

import fencepost.client.Fencepost;
import fencepost.client.Hooks;
import fencepost.client.internal.cluster.Cluster;
import fencepost.client.internal.credentials.Credentials;
import fencepost.client.internal.credentials.Tls;
import fencepost.client.internal.credentials.Token;
import fencepost.client.internal.http.BaseUrl;
import fencepost.client.internal.lease.Leases;
import fencepost.client.internal.runtime.Log;
import fencepost.client.internal.runtime.Time;
import fencepost.client.internal.shared.Fixtures;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Supplier;
import java.util.stream.Stream;
import javax.net.ssl.SSLContext;

/** Checks the settings, and fills them in from the environment. What was not set is null. No error repeats a secret. */
public final class ClientBuilder implements Fencepost.Builder {
    /** The cluster remembers an Idempotency-Key for ten minutes. A later retry would be applied again. */
    private static final long MAX_PATIENCE_MS = 9 * 60_000;
    private static final String LOCAL_NODES = "http://127.0.0.1:7001,http://127.0.0.1:7002,http://127.0.0.1:7003";

    private final Supplier<Map<String, String>> environment;
    private final List<Hooks> hooks = new ArrayList<>();
    private String endpoints;
    private String authToken;
    private Path authTokenFile;
    private Path tlsCa;
    private Path tlsCertificate;
    private Path tlsKey;
    private SSLContext sslContext;
    private long patienceMs = 30_000;
    private long recordPatienceMs = 5 * 60_000;
    private String holder;

    public ClientBuilder() {
        this(Fixtures::environment);
    }

    ClientBuilder(Supplier<Map<String, String>> environment) {
        this.environment = environment;
    }

    @Override
    public Fencepost.Builder endpoints(String... urls) {
        endpoints = String.join(",", List.of(urls));
        return this;
    }

    @Override
    public Fencepost.Builder authToken(String token) {
        authToken = Objects.requireNonNull(token, "token");
        return this;
    }

    @Override
    public Fencepost.Builder authTokenFile(Path file) {
        authTokenFile = Objects.requireNonNull(file, "file");
        return this;
    }

    @Override
    public Fencepost.Builder tlsCa(Path file) {
        tlsCa = Objects.requireNonNull(file, "file");
        return this;
    }

    @Override
    public Fencepost.Builder tlsCertificate(Path certificate, Path key) {
        tlsCertificate = Objects.requireNonNull(certificate, "certificate");
        tlsKey = Objects.requireNonNull(key, "key");
        return this;
    }

    @Override
    public Fencepost.Builder sslContext(SSLContext context) {
        sslContext = Objects.requireNonNull(context, "context");
        return this;
    }

    @Override
    public Fencepost.Builder patience(Duration patience) {
        patienceMs = Time.millis("the patience", patience, 0, MAX_PATIENCE_MS);
        recordPatienceMs = patienceMs;
        return this;
    }

    @Override
    public Fencepost.Builder holder(String label) {
        holder = Objects.requireNonNull(label, "holder");
        return this;
    }

    @Override
    public Fencepost.Builder hooks(Hooks more) {
        hooks.add(Objects.requireNonNull(more, "hooks"));
        return this;
    }

    @Override
    public Fencepost build() {
        List<BaseUrl> urls = urls();
        Log log = new Log();
        Tls tls = urls.stream().anyMatch(BaseUrl::secure) ? tls() : Tls.fixed(null);
        Cluster cluster = new Cluster(urls, new Credentials(token(), tls, log), patienceMs, log);
        warnOfClearText(urls, log);
        return new Client(cluster, new Leases(cluster, holder, hooks, recordPatienceMs));
    }

    /** A token alone does not show that the program wants TLS, since a sidecar may encrypt the requests. */
    private void warnOfClearText(List<BaseUrl> urls, Log log) {
        List<String> plain = urls.stream().filter(url -> !url.secure()).map(BaseUrl::toString).toList();
        boolean wantsTls = hasTlsSettings() || urls.stream().anyMatch(BaseUrl::secure);
        if (wantsTls && !plain.isEmpty()) {
            log.warn("endpoint " + String.join(", ", plain)
                    + " does not use TLS, so requests and any auth token travel in clear text; write it with https://");
        }
    }

    private boolean hasTlsSettings() {
        return sslContext != null || tlsCa != null || tlsCertificate != null
                || Stream.of("TLS_CA", "TLS_CERT", "TLS_KEY").anyMatch(name -> variable(name).isPresent());
    }

    /**
     * Parses the endpoints. One without a scheme means https if the client has TLS settings, or if another endpoint is
     * https (rule C26 in docs/reference/clients.md).
     */
    List<BaseUrl> urls() {
        String listed = endpoints != null ? endpoints : variable("ENDPOINTS").orElse(LOCAL_NODES);
        if (listed.contains("@")) { // before the split, because a password can have a comma
            throw new IllegalArgumentException("an endpoint must not have a user or password; use a bearer token");
        }
        // typed has the endpoints as the user wrote them, with or without a scheme.
        List<String> typed = Arrays.stream(listed.split(",")).map(String::strip).filter(text -> !text.isEmpty()).toList();
        boolean wantsTls = hasTlsSettings() || typed.stream().anyMatch(text -> text.toLowerCase(Locale.ROOT).startsWith("https://"));
        String scheme = wantsTls ? "https://" : "http://";
        List<BaseUrl> urls = typed.stream().map(text -> BaseUrl.parse(text.contains("://") ? text : scheme + text)).distinct().toList();
        if (urls.isEmpty()) {
            throw new IllegalArgumentException("no endpoints");
        }
        return urls;
    }

    private Token token() {
        if (authToken == null && authTokenFile == null) {
            return new Token(variable("AUTH_TOKEN").orElse(""), file(null, "AUTH_TOKEN_FILE"));
        }
        return new Token(Objects.requireNonNullElse(authToken, ""), authTokenFile);
    }

    private Tls tls() {
        if (sslContext == null) {
            return Tls.fromFiles(file(tlsCa, "TLS_CA"), file(tlsCertificate, "TLS_CERT"), file(tlsKey, "TLS_KEY"));
        }
        if (tlsCa != null || tlsCertificate != null) {
            throw new IllegalArgumentException("give an SSLContext or TLS files, not both");
        }
        return Tls.fixed(sslContext);
    }

    private Path file(Path given, String variable) {
        return given != null ? given : variable(variable).map(Path::of).orElse(null);
    }

    private Optional<String> variable(String name) {
        return Optional.ofNullable(environment.get().get("FENCEPOST_" + name)).map(String::strip).filter(value -> !value.isEmpty());
    }
}
