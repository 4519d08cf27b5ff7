"""Which endpoints use TLS, and what a client says about those that don't."""

import ssl
import unittest
from typing import Any

import pytest

from fencepost import AsyncClient, Client, Refused

from .servers import Raw

WARNING = "endpoint %s does not use TLS, so requests and any auth token travel in clear text; write it with https://"


@pytest.mark.parametrize("kind", [Client, AsyncClient])
@pytest.mark.parametrize(
    ("endpoints", "options", "variable", "named"),
    [
        ("http://a:1", {"tls_ca": "missing.pem"}, "", "http://a:1"),
        ("http://a:1", {"tls_cert": "missing.pem"}, "", "http://a:1"),
        ("http://a:1,b:1", {"tls": ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)}, "", "http://a:1"),
        ("http://a:1", {}, "missing.pem", "http://a:1"),
        ("https://a:1,http://b:1,HTTP://c:1,http://b:1,d:1", {}, "", "http://b:1, http://c:1"),
        ("https://a:1,http://me:s3cret@b:1?token=s3cret", {}, "", "http://b:1"),
        ("a:1", {"auth_token": "s3cret"}, " ", None),
        ("a:1", {"tls_ca": ""}, "missing.pem", None),
        ("https://a:1", {"tls": ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)}, "", None),
    ],
)
def test_it_warns_once_if_tls_was_meant(
    kind: type, endpoints: str, options: dict[str, Any], variable: str, named: str, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("FENCEPOST_TLS_CA", variable)
    kind(endpoints, **options)
    assert [line for line in caplog.messages if "TLS" in line] == ([WARNING % named] if named else [])
    assert "s3cret" not in caplog.text


@pytest.mark.parametrize(
    ("endpoints", "options", "want"),
    [
        (" a:1 , [::1]:1/sub,http://b:1", {"tls": ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)}, ["https://a:1", "https://[::1]:1/sub", "http://b:1"]),
        (["a:1", " HTTPS://b:1"], {}, ["https://a:1", "https://b:1"]),
        ("a:1,https:1", {"auth_token": "s3cret"}, ["http://a:1", "http://https:1"]),
    ],
)
def test_an_endpoint_without_a_scheme_uses_tls_if_anything_else_does(endpoints: Any, options: dict[str, Any], want: list[str]) -> None:
    assert [endpoint.url for endpoint in Client(endpoints, **options)._nodes.endpoints] == want


def test_a_tls_variable_is_used_for_an_endpoint_without_a_scheme(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("FENCEPOST_TLS_CA", "missing.pem")
    with pytest.raises((OSError, ValueError), match=r"missing\.pem"):
        Client("a:1")


class SecureNode(unittest.TestCase):
    def test_its_refusal_of_plain_http_names_the_cure(self) -> None:
        node = Raw(self, lambda _: b"HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n")
        with self.assertRaisesRegex(Refused, "accepts only TLS: write its endpoint with https://") as raised:
            Client(node.url).get("k")
        self.assertEqual((raised.exception.status, raised.exception.code), (400, ""))
