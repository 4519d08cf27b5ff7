"""Checks the validity period of a certificate.

It parses the certificate by hand, because the ssl module reports the period only for a peer's or a CA's certificate."""

import base64
import re
import time

# The ASN.1 tags of a certificate's optional version field, and of a time with a two-digit year.
_VERSION_TAG, _UTC_TIME_TAG = 0xA0, 0x17


def _elements(der: bytes) -> list[tuple[int, bytes]]:
    """Splits DER-encoded ASN.1 into its outermost elements, as (tag, content)."""
    found = []
    while len(der) >= 2:
        length, start = der[1], 2  # an element is a tag byte, a length, and the content
        if length > 0x7F:  # long form: the low bits say how many bytes the length takes
            start += length & 0x7F
            length = int.from_bytes(der[2:start], "big")
        found.append((der[0], der[start : start + length]))
        der = der[start + length :]
    return found


def _with_century(tag: int, text: bytes) -> bytes:
    """Returns an ASN.1 time as YYYYMMDDHHMMSSZ. A UTCTime has a two-digit year, which means 1950 to 2049."""
    if tag != _UTC_TIME_TAG:
        return text
    return (b"19" if text >= b"50" else b"20") + text


def valid_now(pem: bytes) -> bool:
    """Reports whether the first certificate in pem is valid now (RFC 5280, section 4.1).

    It returns True if it can't parse the certificate, and so leaves the verdict to OpenSSL."""
    try:
        der = base64.b64decode(re.findall(rb"-----BEGIN CERTIFICATE-----([^-]*)", pem)[0])
        # The outermost element is the certificate, and the first element inside it is the signed part (TBSCertificate).
        # [0][1] selects the content of a first element.
        signed = _elements(_elements(der)[0][1])[0][1]
        fields = [content for tag, content in _elements(signed) if tag != _VERSION_TAG]
        # The validity follows serial number, algorithm and issuer.
        begins, ends = (_with_century(*when) for when in _elements(fields[3]))
    except (IndexError, ValueError):
        return True
    return begins <= time.strftime("%Y%m%d%H%M%SZ", time.gmtime()).encode() <= ends
