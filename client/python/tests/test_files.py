"""What the conformance suite can't see of token and TLS files."""

import os
import pathlib
import pickle
import ssl
import tempfile
import traceback
import unittest
import unittest.mock
from typing import Any

from fencepost import Client
from fencepost import _limits as limits

from .servers import Raw, eventually, key

SECRET = "hunter2-" + "xyzzy"


class Files(unittest.TestCase):
    def setUp(self) -> None:
        temporary = tempfile.TemporaryDirectory()
        self.addCleanup(temporary.cleanup)
        self.path = pathlib.Path(temporary.name, "token")
        self.path.write_text("in-file\n")
        self.node = Raw(self, lambda request: key(b"value"))

    def sent(self, client: Client) -> str:
        client.get("key")
        return self.node.requests[-1].decode().partition("Bearer ")[2].strip()

    def test_an_argument_overrides_both_variables(self) -> None:
        with unittest.mock.patch.dict(os.environ, FENCEPOST_AUTH_TOKEN_FILE=str(self.path), FENCEPOST_AUTH_TOKEN=""):
            self.assertEqual(self.sent(Client(self.node.url)), "in-file")
            os.environ["FENCEPOST_AUTH_TOKEN"] = "variable"
            self.assertEqual(self.sent(Client(self.node.url, auth_token="argument")), "argument")
            self.assertEqual(self.sent(Client(self.node.url, auth_token_file=self.path)), "in-file")
            self.assertRaisesRegex(ValueError, "not both", Client, self.node.url)
        self.assertRaisesRegex(ValueError, "not both", Client, "https://node", tls=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), tls_ca=self.path)

    def test_a_relative_path_outlasts_chdir_and_pickling(self) -> None:
        self.addCleanup(os.chdir, os.getcwd())
        os.chdir(self.path.parent)
        client = Client(self.node.url, auth_token_file="token")
        os.chdir("/")
        for token in "second", "third":
            self.path.write_text(token)
            eventually("the new token is sent", lambda client=client, token=token: self.sent(client) == token)
            client = pickle.loads(pickle.dumps(client))

    def test_a_reload_does_not_call_a_patched_open(self) -> None:
        client = Client(self.node.url, auth_token_file=self.path)
        self.path.write_text("second")
        with unittest.mock.patch("builtins.open", unittest.mock.mock_open(read_data=b"of-the-test")) as patched:
            eventually("another token is sent", lambda: self.sent(client) != "in-file")
        patched.assert_not_called()

    def test_a_file_that_hangs_holds_up_no_call(self) -> None:
        client = Client(self.node.url, auth_token_file=self.path)
        self.path.unlink()
        os.mkfifo(self.path)
        eventually("the read hangs", lambda: self.sent(client) and client._nodes.credentials._reader)
        self.assertEqual(self.sent(client), "in-file")
        self.path.write_text("")  # ends the read

    def test_a_file_in_utf_16_gets_the_cure(self) -> None:
        for option, text in (
            ("auth_token_file", "token"),
            ("auth_token_file", "x" * limits.MAX_TOKEN_BYTES),
            ("tls_ca", "-----BEGIN CERTIFICATE-----"),
            ("tls_cert", "-----BEGIN CERTIFICATE-----"),
        ):
            self.path.write_text(text + "\r\n", encoding="utf-16")
            options: dict[str, Any] = {option: self.path}
            with self.subTest(option), self.assertRaisesRegex((OSError, ValueError), "save it as UTF-8"):
                Client("https://node", **options)

    def test_errors_name_the_file_and_show_no_secret(self) -> None:
        self.path.write_text(f"{SECRET} {SECRET}")
        for variable, value, want in (
            ("AUTH_TOKEN_FILE", str(self.path), str(self.path)),
            ("AUTH_TOKEN_FILE", "fp_" + SECRET, "not a token"),
            ("TLS_CA", str(self.path), str(self.path)),
            ("TLS_CERT", str(self.path), str(self.path)),
            ("TLS_KEY", "-----BEGIN " + SECRET, "not a token or PEM text"),
        ):
            with self.subTest(variable), unittest.mock.patch.dict(os.environ, {"FENCEPOST_" + variable: value}):
                with self.assertRaises((OSError, ValueError)) as raised:
                    Client("https://node")
                self.assertIn(want, str(raised.exception))
                try:
                    Client("https://node")
                except (OSError, ValueError) as e:
                    inside = traceback.TracebackException(type(e), e, e.__traceback__.tb_next, capture_locals=True)
                    self.assertNotIn("hunter2", "".join(inside.format()))
