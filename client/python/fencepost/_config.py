"""A client's settings, from its arguments and the environment."""

from __future__ import annotations

import os
import ssl
from collections.abc import Sequence

from . import _limits as limits
from ._arguments import check_seconds
from ._driver import Driver
from ._endpoints import parse_endpoints
from ._http import Secret
from ._nodes import Nodes


class BaseClient:
    def __init__(
        self,
        endpoints: str | Sequence[str] | None = None,
        *,
        auth_token: str | None = None,
        tls: ssl.SSLContext | None = None,
        patience: float | None = None,
    ) -> None:
        """endpoints are URLs, in a list or separated by commas. What is not given comes from the
        variables that the fencepost program reads: FENCEPOST_ENDPOINTS, _AUTH_TOKEN, _TLS_CA,
        _TLS_CERT and _TLS_KEY. patience is for how many seconds a call is retried; 30 by default."""
        if auth_token is None or isinstance(auth_token, str):
            auth_token = Secret(os.environ.get("FENCEPOST_AUTH_TOKEN", "") if auth_token is None else auth_token)
        else:
            kind, auth_token = type(auth_token).__name__, None
            raise TypeError(f"auth_token must be str, not {kind}")
        token = Secret(auth_token.lstrip("\ufeff").strip())
        if not token.isprintable():
            raise ValueError("the auth token contains a line break or another unprintable character")
        patience = check_seconds("patience", limits.PATIENCE_SECONDS if patience is None else patience)
        if patience > limits.LONGEST_WAIT_SECONDS:  # a retry must reach the cluster while it remembers the Idempotency-Key
            raise ValueError(f"patience is at most {limits.LONGEST_WAIT_SECONDS:g} seconds, not {patience}")
        driver = self._new_driver()
        parsed = parse_endpoints(driver, os.environ.get("FENCEPOST_ENDPOINTS", limits.LOCAL_CLUSTER) if endpoints is None else endpoints)
        if tls is None and any(endpoint.scheme == "https" for endpoint in parsed):
            tls = _tls_of_environment()
        if tls is not None and not hasattr(tls, "wrap_socket"):
            raise TypeError(f"tls must be an ssl.SSLContext, not {type(tls).__name__}")
        self._nodes = Nodes(driver, parsed, tls, token, patience)

    def _new_driver(self) -> Driver:
        raise NotImplementedError


def _tls_of_environment() -> ssl.SSLContext:
    ca, cert, key = (os.environ.get("FENCEPOST_TLS_" + name, "").strip() or None for name in ("CA", "CERT", "KEY"))
    key = key and Secret(key)  # in case it is the key, and not its path
    tls = ssl.create_default_context(cafile=ca)
    if cert:
        tls.load_cert_chain(cert, key)
    return tls
