"""A client's settings, from its arguments and the environment."""

from __future__ import annotations

import os
import ssl
from collections.abc import Sequence

from . import _limits as limits
from ._arguments import check_seconds
from ._credentials import Credentials
from ._driver import Driver
from ._endpoints import parse_endpoints
from ._files import TLSFiles, TokenFile, absolute
from ._http import Secret
from ._nodes import Nodes


class BaseClient:
    def __init__(
        self,
        endpoints: str | Sequence[str] | None = None,
        *,
        auth_token: str | None = None,
        auth_token_file: str | os.PathLike[str] | None = None,
        tls: ssl.SSLContext | None = None,
        tls_ca: str | os.PathLike[str] | None = None,
        tls_cert: str | os.PathLike[str] | None = None,
        tls_key: str | os.PathLike[str] | None = None,
        patience: float | None = None,
    ) -> None:
        """endpoints are URLs, in a list or separated by commas. What is not given comes from the
        variables that the fencepost program reads: FENCEPOST_ENDPOINTS, _AUTH_TOKEN, _AUTH_TOKEN_FILE,
        _TLS_CA, _TLS_CERT and _TLS_KEY. The files are reread when they change; tls replaces the TLS
        files. patience is for how many seconds a call is retried; 30 by default."""
        if auth_token is None and auth_token_file is None:
            auth_token, auth_token_file = Secret(os.environ.get("FENCEPOST_AUTH_TOKEN", "")), _variable("AUTH_TOKEN_FILE")
        elif auth_token is None or isinstance(auth_token, str):
            auth_token = Secret(auth_token or "")
        else:
            kind, auth_token = type(auth_token).__name__, None
            raise TypeError(f"auth_token must be str, not {kind}")
        token = Secret(auth_token.lstrip("\ufeff").strip())
        if not token.isprintable():
            raise ValueError("the auth token contains a line break or another unprintable character")
        if token and auth_token_file:
            raise ValueError("give an auth token (FENCEPOST_AUTH_TOKEN) or a token file (FENCEPOST_AUTH_TOKEN_FILE), not both")
        patience = check_seconds("patience", limits.PATIENCE_SECONDS if patience is None else patience)
        if patience > limits.LONGEST_WAIT_SECONDS:  # a retry must reach the cluster while it remembers the Idempotency-Key
            raise ValueError(f"patience is at most {limits.LONGEST_WAIT_SECONDS:g} seconds, not {patience}")
        driver = self._new_driver()
        parsed = parse_endpoints(driver, os.environ.get("FENCEPOST_ENDPOINTS", limits.LOCAL_CLUSTER) if endpoints is None else endpoints)
        if tls is not None and not hasattr(tls, "wrap_socket"):
            raise TypeError(f"tls must be an ssl.SSLContext, not {type(tls).__name__}")
        if tls is not None and (tls_ca or tls_cert or tls_key):
            raise ValueError("give tls or the paths of TLS files, not both")
        files = _tls_files(CA=tls_ca, CERT=tls_cert, KEY=tls_key) if tls is None and any(endpoint.scheme == "https" for endpoint in parsed) else None
        source: Secret | TokenFile = TokenFile(absolute("the token file", auth_token_file)) if auth_token_file else token
        self._nodes = Nodes(driver, parsed, Credentials(driver, source, files or tls), patience)

    def _new_driver(self) -> Driver:
        raise NotImplementedError


def _variable(name: str) -> Secret:
    return Secret(os.environ.get("FENCEPOST_" + name, "").strip())  # in case it is a token or key, and not its path


def _tls_files(**given: str | os.PathLike[str] | None) -> TLSFiles:
    return TLSFiles(*(absolute(f"tls_{name.lower()}", _variable("TLS_" + name) if path is None else path) for name, path in given.items()))
