package fencepost.client.internal.credentials;

import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.security.GeneralSecurityException;
import java.security.KeyException;
import java.security.KeyFactory;
import java.security.PrivateKey;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.ArrayList;
import java.util.Base64;
import java.util.List;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Reads certificates and private keys from PEM text. */
final class Pem {
    /** Matches one PEM block. Group 1 is its type, such as CERTIFICATE, and group 2 is its content in Base64. */
    private static final Pattern BLOCK = Pattern.compile("-----BEGIN ([A-Z0-9 ]+)-----([^-]*)-----END \\1-----");
    /** Two type tags of DER, the binary encoding inside a PEM block. */
    private static final int SEQUENCE = 0x30;
    private static final int OCTET_STRING = 0x04;

    private Pem() { }

    static List<X509Certificate> certificates(String pem) throws GeneralSecurityException {
        // Refuse a truncated file, which has more BEGIN lines than END lines. Otherwise, the certificates before the
        // cut would be taken for its whole content.
        if (pem.split("-----BEGIN", -1).length > pem.split("-----END [^-]+-----", -1).length) {
            throw new CertificateException("it ends in the middle of a certificate");
        }
        CertificateFactory factory = CertificateFactory.getInstance("X.509");
        List<X509Certificate> certificates = new ArrayList<>();
        for (Matcher block = BLOCK.matcher(pem); block.find();) {
            if (block.group(1).equals("CERTIFICATE")) {
                certificates.add((X509Certificate) factory.generateCertificate(new ByteArrayInputStream(decode(block))));
            }
        }
        if (certificates.isEmpty()) {
            throw new CertificateException("it has no certificate in PEM form" + Reloaded.ENCODING_HINT);
        }
        return certificates;
    }

    /**
     * Reads the private key that goes with a certificate. The JDK reads only the PKCS #8 format, so the older formats
     * of RSA and EC keys are converted first.
     */
    static PrivateKey privateKey(String pem, X509Certificate certificate) throws GeneralSecurityException {
        for (Matcher block = BLOCK.matcher(pem); block.find();) {
            String type = block.group(1);
            if (List.of("PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY").contains(type)) {
                byte[] pkcs8 = type.equals("PRIVATE KEY") ? decode(block) : wrap(decode(block), certificate);
                KeyFactory factory = KeyFactory.getInstance(certificate.getPublicKey().getAlgorithm());
                return factory.generatePrivate(new PKCS8EncodedKeySpec(pkcs8));
            }
        }
        throw new KeyException("it has no unencrypted private key in PEM form" + Reloaded.ENCODING_HINT);
    }

    private static byte[] decode(Matcher block) throws GeneralSecurityException {
        try {
            return Base64.getMimeDecoder().decode(block.group(2));
        } catch (IllegalArgumentException e) {
            throw new GeneralSecurityException("it has a PEM block that is not Base64");
        }
    }

    /**
     * Wraps an RSA or EC private key of an older format in a PKCS #8 structure. That is a DER sequence of the version
     * 0, the algorithm identifier, and the private key. The algorithm identifier is copied from the certificate's
     * encoded public key, where it is the first element.
     */
    private static byte[] wrap(byte[] key, X509Certificate certificate) {
        byte[] publicKey = certificate.getPublicKey().getEncoded();
        // start is the offset of the algorithm identifier, after the outer sequence's tag (byte 0) and length. Byte 1
        // is the whole length, unless its top bit is set, which makes it negative in Java. Its other bits then say how
        // many length bytes follow.
        int start = publicKey[1] >= 0 ? 2 : 2 + (publicKey[1] & 0x7f);
        ByteArrayOutputStream fields = new ByteArrayOutputStream();
        fields.writeBytes(new byte[] {0x02, 1, 0}); // the version: INTEGER, of length 1, with the value 0
        // The identifier is short, so it has one tag byte, one length byte, and then that many bytes of content.
        fields.write(publicKey, start, 2 + (publicKey[start + 1] & 0x7f)); // the algorithm identifier
        fields.writeBytes(element(OCTET_STRING, key));
        return element(SEQUENCE, fields.toByteArray());
    }

    /**
     * Encodes a DER element: the tag, the length in the shortest form, and the content. 0x81 and 0x82 announce a length
     * of one and two bytes.
     */
    private static byte[] element(int tag, byte[] content) {
        ByteArrayOutputStream out = new ByteArrayOutputStream();
        out.write(tag);
        if (content.length > 0xff) {
            out.write(0x82);
            out.write(content.length >> 8);
        } else if (content.length > 0x7f) {
            out.write(0x81);
        }
        out.write(content.length);
        out.writeBytes(content);
        return out.toByteArray();
    }
}
