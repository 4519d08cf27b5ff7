"""Token and TLS files. Each keeps its last good content. Only one thread at a time reloads them."""

from __future__ import annotations

import codecs
import os
import re
import ssl
from io import BufferedReader, FileIO
from typing import Any

from .. import _limits as limits
from .._http.messages import Secret
from .validity import valid_now


class _Content(bytes):
    def __repr__(self) -> str:
        return "<secret>"


def absolute(what: str, given: str | os.PathLike[str]) -> str:
    """Makes a path independent of the working directory. It resolves no links, which may be what changes."""
    path = Secret(os.fsdecode(given))
    if (path.startswith("fp_") or "-----BEGIN" in path) and not os.path.lexists(path):
        raise FileNotFoundError(f"{what} must be the path of a file, not a token or PEM text")
    return str(path) if not path or os.path.isabs(path) else os.path.join(os.getcwd(), path)


def _read(path: str) -> _Content:
    """Avoids open, which a program's test may have patched while the files are reloaded in the background."""
    with BufferedReader(FileIO(path)) as file:
        return _content(path, file)


def _content(path: str, file: BufferedReader) -> _Content:
    content = _Content(file.read(limits.MAX_FILE_BYTES + 1).removeprefix(codecs.BOM_UTF8))
    size = os.fstat(file.fileno()).st_size or f"at least {len(content)}"  # a pipe has no size
    if len(content) > limits.MAX_FILE_BYTES:
        raise ValueError(f"{path} has {size} bytes, and the limit is {limits.MAX_FILE_BYTES}")
    return content


class TokenFile:
    def __init__(self, path: str) -> None:
        self.path, self.token = path, Secret("")
        self.replaced = False  # it has had more than one token
        self.rereadable = os.path.isfile(path)  # a pipe is not
        with open(path, "rb") as file:  # in the program's own call, so its test may supply the token
            self._take(_content(path, file))

    def reload(self) -> None:
        self._take(_read(self.path))

    def _take(self, content: _Content) -> None:
        token = Secret(content.strip().decode("latin-1"))
        if not token:
            raise ValueError(f"the token file {self.path} is empty")
        if len(token) > limits.MAX_TOKEN_BYTES:
            raise ValueError(f"the token in the token file {self.path} has {len(token)} bytes, and the limit is {limits.MAX_TOKEN_BYTES}")
        if not re.fullmatch("[!-~]+", token):
            raise ValueError(f"the token file {self.path} must have one token: up to {limits.MAX_TOKEN_BYTES} visible ASCII characters, without a space")
        self.replaced = self.replaced or self.token not in ("", token)
        self.token = token


class TLSFiles:
    """The ssl module takes a certificate only from a file, so all three files are taken together, or none."""

    def __init__(self, ca: str, cert: str, key: str) -> None:
        self._ca, self._cert, self._key = ca, cert, key if cert else ""
        self._paths = [path for path in (self._ca, self._cert, self._key) if path]
        self.rereadable = bool(self._paths) and all(map(os.path.isfile, self._paths))  # a pipe is not
        self._contents = [_read(path) for path in self._paths] if self.rereadable else []
        self.context = self._load(None)

    def __reduce__(self) -> tuple[Any, ...]:
        return TLSFiles, (self._ca, self._cert, self._key)  # an SSLContext can't be pickled

    def reload(self) -> None:
        contents = [_read(path) for path in self._paths]
        if contents == self._contents:
            return
        for path, content in zip(self._paths, contents):
            if content.count(b"-----BEGIN") > len(re.findall(rb"-----END [^-]+-----", content)):
                raise ValueError(f"{path} ends in the middle of a PEM block")
        if self._cert:
            at = self._paths.index(self._cert)
            if valid_now(self._contents[at]) and not valid_now(contents[at]):
                raise ValueError(f"the certificate {self._cert} has expired, or is not valid yet")
        self.context, self._contents = self._load(""), contents  # with a password, OpenSSL asks nobody for one

    def _load(self, password: str | None) -> ssl.SSLContext:
        what = f"the CA file {self._ca}"
        try:
            context = ssl.create_default_context(cafile=self._ca or None)
            what = f"the certificate {self._cert} with the key {self._key or self._cert}"
            if self._cert:
                context.load_cert_chain(self._cert, self._key or None, password)
        except OSError as e:
            raise type(e)(e.errno, f"{what}: {e.strerror}") from None
        return context
