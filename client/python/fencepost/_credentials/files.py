"""Reads the file with the auth token, and the TLS files.

If a reload fails, it raises, and the last good content stays in use. Only one thread at a time may reload.

A "rotation" is the replacement of a file's content with a new secret. A Secret is a str that tracebacks don't show."""

import codecs
import os
import re
import ssl
from io import BufferedReader, FileIO
from typing import Any

from .. import _limits as limits
from .._http.messages import Secret
from .validity import valid_now

_ENCODING_HINT = "If a file is in UTF-16, save it as UTF-8"  # PowerShell's > writes UTF-16


class _Content(bytes):
    """A file's bytes, with a repr that hides them, so that a traceback with local variables doesn't show them."""

    def __repr__(self) -> str:
        return "<secret>"


def absolute(what: str, given: str | os.PathLike[str]) -> str:
    """Returns the path as an absolute one. It doesn't resolve symbolic links, because a rotation may change their
    targets.

    It raises if `given` looks like the secret itself and not like its path. `what` names the setting in that error."""
    path = Secret(os.fsdecode(given))
    # Auth tokens begin with fp_, and PEM text contains -----BEGIN. A file that really has such a name is accepted.
    if (path.startswith("fp_") or "-----BEGIN" in path) and not os.path.lexists(path):
        raise FileNotFoundError(f"{what} must be the path of a file, not a token or PEM text")
    return str(path) if not path or os.path.isabs(path) else os.path.join(os.getcwd(), path)


def _read(path: str) -> _Content:
    """Reads a file without the built-in open, which a program's test may have patched while this runs in the
    background."""
    with BufferedReader(FileIO(path)) as file:
        return _content(path, file)


def _content(path: str, file: BufferedReader[Any]) -> _Content:
    """Reads an open file, without any byte order mark. Raises ValueError if it is too large."""
    content = _Content(file.read(limits.MAX_FILE_BYTES + 1).removeprefix(codecs.BOM_UTF8))
    size = os.fstat(file.fileno()).st_size or f"at least {len(content)}"  # a pipe has no size
    if len(content) > limits.MAX_FILE_BYTES:
        raise ValueError(f"{path} has {size} bytes, and the limit is {limits.MAX_FILE_BYTES}")
    return content


class TokenFile:
    """A file that holds an auth token. The attribute `token` is its last valid content."""

    def __init__(self, path: str) -> None:
        self.path, self.token = path, Secret("")
        self.replaced = False  # True once the token has changed
        self.rereadable = os.path.isfile(path)  # a pipe can be read only once
        # This first read happens in the program's own call, so it uses open, which the program's test may patch to
        # supply a token.
        with open(path, "rb") as file:
            self._take(_content(path, file))

    def reload(self) -> None:
        self._take(_read(self.path))

    def _take(self, content: _Content) -> None:
        """Validates the file's content, and makes it the current token."""
        token = Secret(content.strip().decode("latin-1"))
        if not token:
            raise ValueError(f"the token file {self.path} is empty")
        if not re.fullmatch("[!-~]+", token):
            wanted = f"up to {limits.MAX_TOKEN_BYTES} visible ASCII characters, without a space"
            raise ValueError(f"the token file {self.path} must have one token: {wanted}. {_ENCODING_HINT}")
        if len(token) > limits.MAX_TOKEN_BYTES:
            raise ValueError(f"the token in the token file {self.path} has {len(token)} bytes, and the limit is {limits.MAX_TOKEN_BYTES}")
        self.replaced = self.replaced or self.token not in ("", token)  # the first read is no change
        self.token = token


class TLSFiles:
    """The files with the CAs, the client's certificate and its private key, and the SSLContext built from them.

    A path is "" if that file is not used. The ssl module can load a certificate only from a file, so old and new
    contents can't be mixed: a reload takes all three files, or none."""

    def __init__(self, ca: str, cert: str, key: str) -> None:
        self._ca, self._cert, self._key = ca, cert, key if cert else ""  # a private key needs a certificate
        self._paths = [path for path in (self._ca, self._cert, self._key) if path]
        self.rereadable = bool(self._paths) and all(map(os.path.isfile, self._paths))  # a pipe can be read only once
        self._contents = [_read(path) for path in self._paths] if self.rereadable else []
        self.context = self._load(None)  # None lets OpenSSL prompt for the private key's password

    def __reduce__(self) -> tuple[Any, ...]:
        return TLSFiles, (self._ca, self._cert, self._key)  # an SSLContext can't be pickled

    def reload(self) -> None:
        """Builds a new context if a file has changed. Raises if a file is incomplete, or a valid certificate would be
        replaced by an invalid one."""
        contents = [_read(path) for path in self._paths]
        if contents == self._contents:
            return
        for path, content in zip(self._paths, contents):
            if content.count(b"-----BEGIN") > len(re.findall(rb"-----END [^-]+-----", content)):
                raise ValueError(f"{path} ends in the middle of a PEM block")
        context = self._load("")  # the empty password keeps OpenSSL from prompting for one
        if self._cert:
            at = self._paths.index(self._cert)
            if valid_now(self._contents[at]) and not valid_now(contents[at]):
                raise ValueError(f"the certificate {self._cert} has expired, or is not valid yet")
        self.context, self._contents = context, contents

    def _load(self, password: str | None) -> ssl.SSLContext:
        """Builds an SSLContext from the files. password is that of the private key. An error names the file that
        failed."""
        what = f"the CA file {self._ca}"
        try:
            context = ssl.create_default_context(cafile=self._ca or None)
            what = f"the certificate {self._cert} with the key {self._key or self._cert}"
            if self._cert:
                context.load_cert_chain(self._cert, self._key or None, password)
        except ssl.SSLError as e:
            raise type(e)(e.errno, f"{what}: {e.strerror}. {_ENCODING_HINT}") from None
        except OSError as e:
            raise type(e)(e.errno, f"{what}: {e.strerror}") from None
        return context
