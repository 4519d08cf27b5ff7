"""The validity period of a certificate. The ssl module tells it only for a peer's or a CA's."""

from __future__ import annotations

import base64
import re
import time

_VERSION_TAG, _UTC_TIME_TAG = 0xA0, 0x17


def _elements(der: bytes) -> list[tuple[int, bytes]]:
    """Splits DER into the tags and contents of its outermost elements."""
    found = []
    while len(der) >= 2:
        length, start = der[1], 2
        if length > 0x7F:  # it says how many bytes the length has
            start += length & 0x7F
            length = int.from_bytes(der[2:start], "big")
        found.append((der[0], der[start : start + length]))
        der = der[start + length :]
    return found


def _with_century(tag: int, text: bytes) -> bytes:
    if tag != _UTC_TIME_TAG:
        return text
    return (b"19" if text >= b"50" else b"20") + text


def valid_now(pem: bytes) -> bool:
    """Looks at the first certificate (RFC 5280, section 4.1). One that it can't read is left to OpenSSL."""
    try:
        der = base64.b64decode(re.findall(rb"-----BEGIN CERTIFICATE-----([^-]*)", pem)[0])
        signed = _elements(_elements(der)[0][1])[0][1]
        fields = [content for tag, content in _elements(signed) if tag != _VERSION_TAG]
        begins, ends = (_with_century(*when) for when in _elements(fields[3]))  # after serial number, algorithm and issuer
    except (IndexError, ValueError):
        return True
    return begins <= time.strftime("%Y%m%d%H%M%SZ", time.gmtime()).encode() <= ends
