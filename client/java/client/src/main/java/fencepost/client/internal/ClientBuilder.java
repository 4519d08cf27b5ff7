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

/**
 * Implements {@link Fencepost.Builder}. It validates the settings, takes missing ones from the {@code FENCEPOST_*}
 * environment variables, and assembles the client. A field is null if the program has not set it. Error messages never
 * contain a secret.
 */
public final class ClientBuilder implements Fencepost.Builder {
    /** The cluster remembers an idempotency key for ten minutes. A retry after that would apply the change again. */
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
    /**
     * After a job that runs once has succeeded, the client writes that success to a key. This is how long it retries
     * that write. If the program sets a patience, that patience applies instead.
     */
    private long recordPatienceMs = 5 * 60_000;
    private String holder;

    public ClientBuilder() {
        // Fixtures.environment returns the process's environment, or only the endpoint of a JUnit test server while one
        // runs.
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
        // Time.millis converts the duration, and throws unless it is from 0 to MAX_PATIENCE_MS.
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
        // If no endpoint is https, the client needs no TLS context (null), and the TLS files are not read.
        Tls tls = urls.stream().anyMatch(BaseUrl::secure) ? tls() : Tls.fixed(null);
        Token token = new Token(fixedToken(), tokenFile());
        Cluster cluster = new Cluster(urls, new Credentials(token, tls, log), patienceMs, log);
        warnOfClearText(log);
        return new Client(cluster, new Leases(cluster, holder, hooks, recordPatienceMs));
    }

    private void warnOfClearText(Log log) {
        List<String> plain = suspectUrls();
        if (!plain.isEmpty()) {
            log.warn("endpoint " + String.join(", ", plain)
                    + " does not use TLS, so requests and any auth token travel in clear text; write it with https://");
        }
    }

    /**
     * Returns the http:// endpoints if the program seems to want TLS. An auth token alone is no sign of that, since a
     * sidecar may encrypt the requests.
     */
    List<String> suspectUrls() {
        if (!asksForTls(typedEndpoints())) {
            return List.of();
        }
        return urls().stream().filter(url -> !url.secure()).map(BaseUrl::toString).toList();
    }

    /** Returns whether the client has TLS settings, or one of the endpoints is written with https://. */
    private boolean asksForTls(List<String> typed) {
        return hasTlsSettings() || typed.stream().anyMatch(text -> text.toLowerCase(Locale.ROOT).startsWith("https://"));
    }

    private boolean hasTlsSettings() {
        return sslContext != null || tlsCa != null || tlsCertificate != null
                || Stream.of("TLS_CA", "TLS_CERT", "TLS_KEY").anyMatch(name -> variable(name).isPresent());
    }

    /**
     * Parses the endpoints. Those without a scheme mean https if the client has TLS settings, if another endpoint is
     * https, or if the client has an auth token and one of them is not loopback (rule C26 in docs/reference/clients.md).
     */
    List<BaseUrl> urls() {
        List<String> typed = typedEndpoints();
        String scheme = asksForTls(typed) || hasAuthToken() && hasRemoteHostWithoutScheme(typed) ? "https://" : "http://";
        List<BaseUrl> urls = typed.stream().map(text -> BaseUrl.parse(text.contains("://") ? text : scheme + text)).distinct().toList();
        if (urls.isEmpty()) {
            throw new IllegalArgumentException("no endpoints");
        }
        return urls;
    }

    /** Returns the endpoints as the user wrote them, with or without a scheme. */
    private List<String> typedEndpoints() {
        String listed = endpoints != null ? endpoints : variable("ENDPOINTS").orElse(LOCAL_NODES);
        if (listed.contains("@")) { // checked before the split, because a password can contain a comma
            throw new IllegalArgumentException("an endpoint must not have a user or password; use a bearer token");
        }
        return Arrays.stream(listed.split(",")).map(String::strip).filter(text -> !text.isEmpty()).toList();
    }

    private static boolean hasRemoteHostWithoutScheme(List<String> typed) {
        return typed.stream().anyMatch(text -> !text.contains("://") && !BaseUrl.parse("http://" + text).hostIsLoopback());
    }

    /** Returns whether there is an auth token or a token file. It does not read the file. */
    private boolean hasAuthToken() {
        return !fixedToken().isBlank() || tokenFile() != null;
    }

    /** Returns the auth token, or "" for none. The environment is used only if the program has set neither a token nor a file. */
    private String fixedToken() {
        if (authToken != null) {
            return authToken;
        }
        return authTokenFile == null ? variable("AUTH_TOKEN").orElse("") : "";
    }

    /** Returns the token file, or null for none. The environment is used as in {@link #fixedToken}. */
    private Path tokenFile() {
        return authToken == null ? file(authTokenFile, "AUTH_TOKEN_FILE") : authTokenFile;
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

    /** Returns the given path, or else the path in the environment variable, or else null. */
    private Path file(Path given, String variable) {
        return given != null ? given : variable(variable).map(Path::of).orElse(null);
    }

    /** Reads the environment variable FENCEPOST_ + name. A blank value counts as unset. */
    private Optional<String> variable(String name) {
        return Optional.ofNullable(environment.get().get("FENCEPOST_" + name)).map(String::strip).filter(value -> !value.isEmpty());
    }
}
