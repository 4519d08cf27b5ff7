"""What an error says about a certificate that Python refuses."""

import pathlib
import shutil
import ssl
import subprocess
import tempfile
import unittest

from fencepost import Client, Unavailable

from .relay import Relay
from .servers import be_patient, missing

KEY_USAGE = "-addext keyUsage=critical,keyCertSign"


class Certificates(unittest.TestCase):
    def setUp(self) -> None:
        if not shutil.which("openssl"):
            missing("openssl is not installed")
        be_patient(self)
        self.directory = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))

    def issue(self, name: str, options: str = "") -> None:
        command = f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name} -keyout {name}.key -out {name}.crt {options}"
        subprocess.run(command.split(), cwd=self.directory, check=True, capture_output=True)

    def get(self, trusted: str = "ca", options: str = "") -> bytes | None:
        """Reads a key from a node whose certificate the CA "ca" has issued with these options."""
        self.issue("node", f"-CA ca.crt -CAkey ca.key -addext basicConstraints=critical,CA:FALSE -addext subjectAltName=IP:127.0.0.1 {options}")
        server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        server.load_cert_chain(self.directory / "node.crt", self.directory / "node.key")
        return Client(Relay(self, tls=server).url, tls_ca=self.directory / f"{trusted}.crt", patience=0).get("absent")

    def test_a_ca_without_key_usage(self) -> None:
        self.issue("ca")
        self.assertRaisesRegex(Unavailable, "a CA needs the key usage keyCertSign", self.get)

    def test_a_certificate_without_key_identifiers(self) -> None:
        self.issue("ca", KEY_USAGE)
        self.assertIsNone(self.get())
        self.assertRaisesRegex(Unavailable, "needs .* an authority key identifier", self.get, options="-addext authorityKeyIdentifier=none")

    def test_the_certificate_of_another_ca(self) -> None:
        self.issue("ca", KEY_USAGE)
        self.issue("other", KEY_USAGE)
        self.assertRaisesRegex(Unavailable, "check the CA file, and that this is the API's port", self.get, "other")
