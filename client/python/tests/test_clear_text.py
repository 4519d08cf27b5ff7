"""Which endpoints use TLS, and what a client says about those that don't."""

import pathlib
import ssl
import unittest
from typing import Any

import pytest

from fencepost import AsyncClient, Client, Lease, Refused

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
        ("https://a:1,http://me:s3cret@b:1", {}, "", "http://b:1"),
        ("a:1", {"auth_token": "s3cret"}, " ", None),
        ("a:1,http://b:1", {"auth_token": "s3cret"}, "", None),
        ("https://a:1,http://b:1", {"auth_token": "s3cret"}, "", "http://b:1"),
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
        ("a:1,https:1", {}, ["http://a:1", "http://https:1"]),
        ("a:1", {"auth_token": " \n"}, ["http://a:1"]),
        ("localhost:1,a:1,http://b:1", {"auth_token": "s3cret"}, ["https://localhost:1", "https://a:1", "http://b:1"]),
        ("localhost:1,http://b:1", {"auth_token": "s3cret"}, ["http://localhost:1", "http://b:1"]),
    ],
)
def test_an_endpoint_without_a_scheme_uses_tls_if_anything_else_does(endpoints: Any, options: dict[str, Any], want: list[str]) -> None:
    assert [endpoint.url for endpoint in Client(endpoints, **options)._nodes.endpoints] == want


LOOPBACK = ["localhost", "LocalHost:1/sub", "127.0.0.1:1", "127.255.0.9", "[::1]:1"]
NOT_LOOPBACK = [
    *("locks.example.com:1", "10.0.0.1:1", "0.0.0.0:1", "localhost.:1", "a.localhost:1", "localhost@a:1", "a:1/localhost"),
    *("127.1:1", "127.0.0.01:1", "127.0.0.256:1", "127.0.0.1.example.com:1", "2130706433:1", "１２７.0.0.1:1"),
    *("[0:0:0:0:0:0:0:1]:1", "[::ffff:127.0.0.1]:1", "[::1%lo]:1"),
]


@pytest.mark.parametrize("kind", [Client, AsyncClient])
@pytest.mark.parametrize("endpoint", LOOPBACK + NOT_LOOPBACK)
def test_an_auth_token_for_another_machine_means_tls(kind: type, endpoint: str) -> None:
    [parsed] = kind(endpoint, auth_token="s3cret")._nodes.endpoints
    assert parsed.scheme == ("http" if endpoint in LOOPBACK else "https")


@pytest.mark.parametrize("setting", ["auth_token", "auth_token_file"])
def test_each_source_of_an_auth_token_counts(setting: str, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / "token"
    path.write_text("s3cret")
    options: dict[str, Any] = {setting: str(path)}  # the path serves as a token, too
    assert Client("a:1", **options)._nodes.endpoints[0].url == "https://a:1"

    monkeypatch.setenv("FENCEPOST_" + setting.upper(), str(path))
    monkeypatch.setenv("FENCEPOST_ENDPOINTS", "a:1")
    assert Lease("job")._client._nodes.endpoints[0].url == "https://a:1"

    monkeypatch.delenv("FENCEPOST_ENDPOINTS")
    assert {endpoint.scheme for endpoint in Client()._nodes.endpoints} == {"http"}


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
