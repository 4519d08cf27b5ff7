"""A client's settings, from its arguments and the environment."""

from __future__ import annotations

import dataclasses
import os
import ssl
from collections.abc import Sequence
from typing import TypeVar, Union, cast

from .. import _limits as limits
from .._arguments import check_seconds
from .._cluster.nodes import Nodes
from .._credentials.credentials import Credentials
from .._credentials.files import TLSFiles, TokenFile, absolute
from .._errors import log
from .._hooks import Hooks, check_hooks
from .._http.endpoints import Endpoint, parse_endpoints
from .._http.messages import Secret
from .._lease.keeper import Keeper
from .._runtime.driver import Driver
from .._runtime.process import PerProcess

_Path = Union[str, "os.PathLike[str]", None]
_C = TypeVar("_C", bound="BaseClient")
_FILE_VARIABLES = ("AUTH_TOKEN_FILE", "TLS_CA", "TLS_CERT", "TLS_KEY")

_environment_version = 0
_defaults: dict[type[BaseClient], tuple[object, BaseClient]] = {}  # with the settings that each was made from


class Session:
    """A client's nodes, and the keepers of its leases: one for each process and event loop."""

    def __init__(self, nodes: Nodes) -> None:
        self.nodes = nodes
        self._keepers: PerProcess[dict[object, Keeper]] = PerProcess(dict)

    def keeper(self) -> Keeper:
        keepers = self._keepers.get()
        scope = self.nodes.driver.scope()
        return keepers.get(scope) or keepers.setdefault(scope, Keeper(self.nodes, type(self.nodes.driver)()))

    async def retire(self, keeper: Keeper) -> None:
        """Ends the tasks of a keeper without leases, since the program may now close its event loop."""
        keepers = self._keepers.get()
        scope = self.nodes.driver.scope()
        if keeper.is_empty() and keepers.get(scope) is keeper:
            del keepers[scope]
            await keeper.driver.close()


@dataclasses.dataclass(frozen=True, repr=False)
class _Arguments:
    endpoints: str | Sequence[str] | None
    auth_token: Secret | None
    auth_token_file: _Path
    tls: ssl.SSLContext | None
    tls_ca: _Path
    tls_cert: _Path
    tls_key: _Path
    patience: float | None

    def tls_paths(self) -> dict[str, str | os.PathLike[str]]:
        """By the names of the arguments. Those that were not given come from the environment."""
        paths = {"tls_ca": self.tls_ca, "tls_cert": self.tls_cert, "tls_key": self.tls_key}
        return {name: _variable(name.upper()) if path is None else path for name, path in paths.items()}

    def has_tls_settings(self) -> bool:
        """Reports whether a TLS context or a TLS file is set. An auth token doesn't count, because a sidecar may add
        the TLS."""
        return self.tls is not None or any(self.tls_paths().values())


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
        hooks: Hooks | None = None,
    ) -> None:
        """endpoints are URLs, in a list or separated by commas. What is not given comes from the
        variables that the fencepost program reads: FENCEPOST_ENDPOINTS, _AUTH_TOKEN, _AUTH_TOKEN_FILE,
        _TLS_CA, _TLS_CERT and _TLS_KEY. The files are reread when they change; tls replaces the TLS
        files. patience is for how many seconds a call is retried; 30 by default. hooks are told
        what becomes of the client's leases."""
        if isinstance(auth_token, str):
            auth_token = Secret(auth_token)
        elif auth_token is not None:
            kind, auth_token = type(auth_token).__name__, None
            raise TypeError(f"auth_token must be str, not {kind}")
        self._hooks = check_hooks(hooks)
        self._patience_given = patience is not None
        arguments = _Arguments(endpoints, auth_token, auth_token_file, tls, tls_ca, tls_cert, tls_key, patience)
        self._arguments = arguments if endpoints is None else None  # for reread_environment
        self._environment_version = _environment_version
        self._current = Session(_connect(self._new_driver(), arguments))
        _warn_of_clear_text(self._current.nodes.endpoints, arguments)

    def _new_driver(self) -> Driver:
        raise NotImplementedError

    def _session(self) -> Session:
        if self._arguments and self._environment_version < _environment_version:
            self._current = Session(_connect(self._current.nodes.driver, self._arguments))
            self._environment_version = _environment_version
        return self._current

    @property
    def _nodes(self) -> Nodes:
        return self._session().nodes


def default_client(kind: type[_C]) -> _C:
    """The client that leases without one share, so that they share connections and renewals. It follows the environment."""
    paths = [os.path.abspath(path) if (path := _variable(name)) else "" for name in _FILE_VARIABLES]
    others = [os.environ.get(name) for name in ("FENCEPOST_ENDPOINTS", "FENCEPOST_AUTH_TOKEN", "SSL_CERT_FILE", "SSL_CERT_DIR")]
    settings = Secret(repr((paths, others, limits.PATIENCE_SECONDS, limits.LOCAL_CLUSTER)))
    del paths, others  # a traceback must not show the token
    known = _defaults.get(kind)
    if known is None or known[0] != settings:
        known = _defaults[kind] = settings, kind()
    return cast(_C, known[1])


def reread_environment() -> None:
    """Has each client that took its endpoints from the environment read it again before its next call. For test fixtures."""
    global _environment_version
    _environment_version += 1


def _connect(driver: Driver, given: _Arguments) -> Nodes:
    token, token_file = given.auth_token or Secret(""), given.auth_token_file
    if given.auth_token is None and token_file is None:
        token, token_file = Secret(os.environ.get("FENCEPOST_AUTH_TOKEN", "")), _variable("AUTH_TOKEN_FILE")
    token = Secret(token.lstrip("\ufeff").strip())
    if not token.isprintable():
        raise ValueError("the auth token contains a line break or another unprintable character")
    if token and token_file:
        raise ValueError("give an auth token (FENCEPOST_AUTH_TOKEN) or a token file (FENCEPOST_AUTH_TOKEN_FILE), not both")
    patience = check_seconds("patience", limits.PATIENCE_SECONDS if given.patience is None else given.patience)
    if patience > limits.LONGEST_WAIT_SECONDS:  # a retry must reach the cluster while it remembers the Idempotency-Key
        raise ValueError(f"patience is at most {limits.LONGEST_WAIT_SECONDS:g} seconds, not {patience}")
    listed = os.environ.get("FENCEPOST_ENDPOINTS", limits.LOCAL_CLUSTER) if given.endpoints is None else given.endpoints
    endpoints = parse_endpoints(driver, listed, given.has_tls_settings())
    tls: ssl.SSLContext | TLSFiles | None = given.tls
    if tls is not None and not hasattr(tls, "wrap_bio"):
        raise TypeError(f"tls must be an ssl.SSLContext, not {type(tls).__name__}")
    if tls is not None and (given.tls_ca or given.tls_cert or given.tls_key):
        raise ValueError("give tls or the paths of TLS files, not both")
    if tls is None and any(endpoint.scheme == "https" for endpoint in endpoints):
        tls = TLSFiles(*(absolute(name, path) for name, path in given.tls_paths().items()))
    source: Secret | TokenFile = TokenFile(absolute("the token file", token_file)) if token_file else token
    return Nodes(driver, endpoints, Credentials(driver, source, tls), patience)


def _variable(name: str) -> Secret:
    return Secret(os.environ.get("FENCEPOST_" + name, "").strip())  # in case it is a token or key, and not its path


def _warn_of_clear_text(endpoints: Sequence[Endpoint], given: _Arguments) -> None:
    """An auth token alone is no sign that TLS was meant: a sidecar may add TLS."""
    plain = dict.fromkeys(endpoint.url for endpoint in endpoints if endpoint.scheme == "http")
    if plain and (given.has_tls_settings() or any(endpoint.scheme == "https" for endpoint in endpoints)):
        log.warning("endpoint %s does not use TLS, so requests and any auth token travel in clear text; write it with https://", ", ".join(plain))
