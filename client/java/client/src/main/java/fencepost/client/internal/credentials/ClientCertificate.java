package fencepost.client.internal.credentials;

import java.net.Socket;
import java.security.GeneralSecurityException;
import java.security.KeyException;
import java.security.Principal;
import java.security.PrivateKey;
import java.security.Signature;
import java.security.cert.CertificateException;
import java.security.cert.X509Certificate;
import java.util.Arrays;
import java.util.List;
import javax.net.ssl.X509ExtendedKeyManager;

/** The client's TLS certificate with its private key. As a key manager, it offers them to every node that asks. */
public final class ClientCertificate extends X509ExtendedKeyManager {
    /** The name by which the JDK asks for the certificate. There is only one certificate, so any name will do. */
    private static final String ALIAS = "client";

    private final List<X509Certificate> chain;
    private final PrivateKey key;

    private ClientCertificate(List<X509Certificate> chain, PrivateKey key) {
        this.chain = chain;
        this.key = key;
    }

    /**
     * Parses a certificate and its private key, and checks that they match. It refuses to replace a certificate that is
     * valid now with one that is not.
     *
     * @param texts the PEM text of the certificate chain, and that of the private key
     * @param before the certificate in use, or null at the start
     */
    static ClientCertificate parse(List<String> texts, ClientCertificate before) throws GeneralSecurityException {
        List<X509Certificate> chain = Pem.certificates(texts.get(0));
        ClientCertificate next = new ClientCertificate(chain, Pem.privateKey(texts.get(1), chain.get(0)));
        if (!next.keyMatches()) {
            throw new KeyException("the key does not match");
        }
        if (before != null && before.validNow() && !next.validNow()) {
            throw new CertificateException("it has expired, or is not valid yet");
        }
        return next;
    }

    /** Returns whether the private key belongs to the certificate, by signing a byte and verifying the signature. */
    private boolean keyMatches() throws GeneralSecurityException {
        Signature signature = Signature.getInstance(switch (key.getAlgorithm()) {
            case "EC" -> "SHA256withECDSA";
            case "RSA" -> "SHA256withRSA";
            default -> key.getAlgorithm();
        });
        signature.initSign(key);
        signature.update((byte) 0);
        byte[] signed = signature.sign();
        signature.initVerify(chain.get(0).getPublicKey());
        signature.update((byte) 0);
        return signature.verify(signed);
    }

    private boolean validNow() {
        try {
            chain.get(0).checkValidity();
            return true;
        } catch (CertificateException e) {
            return false;
        }
    }

    @Override
    public String chooseClientAlias(String[] keyTypes, Principal[] issuers, Socket socket) {
        return Arrays.asList(keyTypes).contains(key.getAlgorithm()) ? ALIAS : null;
    }

    @Override
    public String[] getClientAliases(String keyType, Principal[] issuers) {
        return new String[] {ALIAS};
    }

    @Override
    public X509Certificate[] getCertificateChain(String alias) {
        return chain.toArray(new X509Certificate[0]);
    }

    @Override
    public PrivateKey getPrivateKey(String alias) {
        return key;
    }

    @Override
    public String chooseServerAlias(String keyType, Principal[] issuers, Socket socket) {
        return null;
    }

    @Override
    public String[] getServerAliases(String keyType, Principal[] issuers) {
        return null;
    }
}
