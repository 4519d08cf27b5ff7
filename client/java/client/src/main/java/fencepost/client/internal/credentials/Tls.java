package fencepost.client.internal.credentials;

import fencepost.client.internal.runtime.Log;
import java.io.IOException;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.X509Certificate;
import java.util.List;
import javax.net.ssl.KeyManager;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManager;
import javax.net.ssl.TrustManagerFactory;

/**
 * Holds the TLS context of a client. Each {@link Reloaded} field has the parsed content of its files, and keeps the
 * last good content if they become unusable. When the CA file or the client certificate changes, this class creates a
 * new context, so that no TLS session that was verified with an old CA can be resumed.
 */
public final class Tls {
    /** The trusted CAs, or null if there is no CA file. */
    private final Reloaded<List<X509Certificate>> authorities;
    /** The client certificate, or null if there is none. */
    private final Reloaded<ClientCertificate> certificate;
    private volatile SSLContext context;

    private Tls(Reloaded<List<X509Certificate>> authorities, Reloaded<ClientCertificate> certificate, SSLContext context) {
        this.authorities = authorities;
        this.certificate = certificate;
        this.context = context;
    }

    /** Returns TLS settings that never change. The context is null if no endpoint needs TLS. */
    public static Tls fixed(SSLContext context) {
        return new Tls(null, null, context);
    }

    /**
     * Returns TLS settings that are read from PEM files. Each path may be null. Without any, the JVM's default context
     * is used.
     */
    public static Tls fromFiles(Path ca, Path certificate, Path key) {
        if ((certificate == null) != (key == null)) {
            throw new IllegalArgumentException("a client certificate and its key must be given together");
        }
        // The last argument of each Reloaded is its parser, which gets the files' texts and the previous value. The
        // context is null only until it is created below.
        Tls tls = new Tls(
                ca == null ? null : new Reloaded<>("the CA file", List.of(ca), (texts, before) -> Pem.certificates(texts.get(0))),
                key == null ? null : new Reloaded<>("the client certificate", List.of(certificate, key), ClientCertificate::parse),
                null);
        try {
            tls.context = tls.hasFiles() ? tls.newContext() : SSLContext.getDefault();
        } catch (GeneralSecurityException | IOException e) {
            throw new IllegalArgumentException("TLS can't be set up: " + Log.describe(e), e);
        }
        return tls;
    }

    SSLContext context() {
        return context;
    }

    boolean hasFiles() {
        return authorities != null || certificate != null;
    }

    /** Rereads the files, and replaces the context if they have changed. */
    void reload(Log log) {
        boolean newAuthorities = authorities != null && authorities.reload(log);
        boolean newCertificate = certificate != null && certificate.reload(log);
        try {
            if (newAuthorities || newCertificate) {
                context = newContext();
            }
        } catch (GeneralSecurityException | IOException e) {
            log.warn("the TLS files can't be used, so their last good content stays in use: " + Log.describe(e));
        }
    }

    private SSLContext newContext() throws GeneralSecurityException, IOException {
        SSLContext next = SSLContext.getInstance("TLS");
        KeyManager[] keys = certificate == null ? null : new KeyManager[] {certificate.value()};
        // With null, the JDK sends no client certificate, trusts its default CAs, and uses its default source of
        // randomness.
        next.init(keys, authorities == null ? null : trusting(authorities.value()), null);
        return next;
    }

    private static TrustManager[] trusting(List<X509Certificate> trusted) throws GeneralSecurityException, IOException {
        KeyStore store = KeyStore.getInstance("PKCS12");
        // This initializes an empty store in memory.
        store.load(null, null);
        for (X509Certificate authority : trusted) {
            store.setCertificateEntry("ca" + store.size(), authority);
        }
        TrustManagerFactory factory = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        factory.init(store);
        return factory.getTrustManagers();
    }
}
