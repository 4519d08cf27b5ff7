"""Builds a client from its arguments and the FENCEPOST_* environment variables.

BaseClient is the base class of Client and AsyncClient. A "driver" is the object through which a client waits: it either
blocks the thread, or uses asyncio. See _runtime/driver.py.

A Secret is a str whose repr hides it from tracebacks. A PerProcess holds a value that a forked child creates afresh."""

import dataclasses
import functools
import os
import ssl
import threading
import weakref
from collections.abc import Sequence
from typing import cast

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
from .._mirror.reader import Reader
from .._runtime.driver import Driver
from .._runtime.process import PerProcess

_Path = str | os.PathLike[str] | None
_FILE_VARIABLES = ("AUTH_TOKEN_FILE", "TLS_CA", "TLS_CERT", "TLS_KEY")  # the FENCEPOST_ variables that name files

# Incremented by reread_environment. A client compares it with its own copy to see whether its settings are outdated.
_environment_version = 0
# The default client of each client class, as (the settings that it was built from, the client).
_defaults: dict[type[BaseClient], tuple[object, BaseClient]] = {}


class Session:
    """A client's view of the cluster (Nodes), and the Keepers that renew its leases.

    There is one Keeper for each process and, with asyncio, for each event loop."""

    def __init__(self, nodes: Nodes) -> None:
        self.nodes = nodes
        self._keepers: PerProcess[dict[object, Keeper]] = PerProcess(dict)

    def keeper(self) -> Keeper:
        """Returns the Keeper of this process and event loop. A new Keeper gets a driver of its own."""
        keepers = self._keepers.get()
        scope = self.nodes.driver.scope()  # the running event loop, or None for the blocking client
        return keepers.get(scope) or keepers.setdefault(scope, Keeper(self.nodes, type(self.nodes.driver)()))

    async def retire(self, keeper: Keeper) -> None:
        """Drops the keeper and cancels its tasks if it has no leases left, because the program may now close its event
        loop."""
        keepers = self._keepers.get()
        scope = self.nodes.driver.scope()
        if keeper.is_empty() and keepers.get(scope) is keeper:
            del keepers[scope]
            await keeper.driver.close()


@dataclasses.dataclass(frozen=True, repr=False)
class _Arguments:
    """The arguments of BaseClient as the caller gave them. None means that an argument was not given."""

    endpoints: str | Sequence[str] | None
    auth_token: Secret | None
    auth_token_file: _Path
    tls: ssl.SSLContext | None
    tls_ca: _Path
    tls_cert: _Path
    tls_key: _Path
    patience: float | None

    def tls_paths(self) -> dict[str, str | os.PathLike[str]]:
        """Returns the paths of the TLS files by argument name. A path that was not given comes from the environment, or
        is empty."""
        paths = {"tls_ca": self.tls_ca, "tls_cert": self.tls_cert, "tls_key": self.tls_key}
        return {name: _variable(name.upper()) if path is None else path for name, path in paths.items()}

    def has_tls_settings(self) -> bool:
        """Reports whether a TLS context or a TLS file is set."""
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
        """Creates a client.

        endpoints are the nodes' URLs, in a list or separated by commas. A bare host:port means https if the client has
        TLS settings, if another endpoint is https, or if the client has an auth token and any bare host is not
        loopback. Otherwise it means http.

        Arguments that are not given come from the variables that the fencepost program reads: FENCEPOST_ENDPOINTS,
        FENCEPOST_AUTH_TOKEN, FENCEPOST_AUTH_TOKEN_FILE, FENCEPOST_TLS_CA, FENCEPOST_TLS_CERT and FENCEPOST_TLS_KEY. The
        files are reread when they change. tls is an alternative to the three TLS files.

        patience is how many seconds a call is retried, 30 by default. hooks are notified of the events of the client's
        leases."""
        if isinstance(auth_token, str):
            auth_token = Secret(auth_token)
        elif auth_token is not None:
            # Clear the variable, so that a traceback with local variables doesn't show the auth token.
            kind, auth_token = type(auth_token).__name__, None
            raise TypeError(f"auth_token must be str, not {kind}")
        _check_interpreter()
        self._hooks = check_hooks(hooks)
        self._mirrors: PerProcess[weakref.WeakSet[Reader]] = PerProcess(weakref.WeakSet)  # those that closing the client ends
        self._patience_given = patience is not None  # if not, once() retries its record of a success for longer
        arguments = _Arguments(endpoints, auth_token, auth_token_file, tls, tls_ca, tls_cert, tls_key, patience)
        # A client that takes its endpoints from the environment keeps its arguments, so that _session can rebuild it
        # after reread_environment. For any other client, this is None.
        self._arguments = arguments if endpoints is None else None
        self._environment_version = _environment_version
        self._current = Session(_connect(self._new_driver(), arguments))
        _warn_of_clear_text(self._current.nodes.endpoints, arguments)

    def _new_driver(self) -> Driver:
        raise NotImplementedError

    def _session(self) -> Session:
        """Returns the client's Session. If the client takes its endpoints from the environment, and reread_environment
        has been called since the Session was built, it builds a new one first."""
        _check_interpreter()  # again, because a pickled client may have come from another interpreter
        if self._arguments and self._environment_version < _environment_version:
            self._current = Session(_connect(self._current.nodes.driver, self._arguments))
            self._environment_version = _environment_version
        return self._current

    @property
    def _nodes(self) -> Nodes:
        return self._session().nodes

    def _new_mirror(self, prefix: str, kind: str | None) -> Reader:
        reader = Reader(self._nodes, prefix, kind)
        self._mirrors.get().add(reader)
        return reader

    async def _close_mirrors(self) -> None:
        readers = list(self._mirrors.get())
        for reader in readers:  # stop all before waiting for any, so that their threads end side by side
            reader.stop()
        for reader in readers:
            await reader.close()


def default_client[C: BaseClient](kind: type[C]) -> C:
    """Returns the client of class kind that a lease uses if it was given no client.

    Such leases share the client, and so its connections and renewals. A new client is built whenever the settings in
    the environment have changed."""
    paths = [os.path.abspath(path) if (path := _variable(name)) else "" for name in _FILE_VARIABLES]
    others = [os.environ.get(name) for name in ("FENCEPOST_ENDPOINTS", "FENCEPOST_AUTH_TOKEN", "SSL_CERT_FILE", "SSL_CERT_DIR")]
    # settings is a fingerprint of all that a new client would depend on, including the default patience and endpoints.
    settings = Secret(repr((paths, others, limits.PATIENCE_SECONDS, limits.LOCAL_CLUSTER)))
    del paths, others  # a traceback with local variables must not show the auth token
    known = _defaults.get(kind)  # (settings, client)
    if known is None or known[0] != settings:
        known = _defaults[kind] = settings, kind()
    return cast(C, known[1])


def reread_environment() -> None:
    """Makes every client that took its endpoints from the environment reread it before its next call. Test fixtures use
    this."""
    global _environment_version
    _environment_version += 1


@functools.cache  # each interpreter has its own copy of this module, and an error is not cached
def _check_interpreter() -> None:
    """Raises if this interpreter forbids daemon threads, which the client needs for renewals, DNS, files and hooks.

    The subinterpreters of concurrent.interpreters forbid them. Those of an embedding server such as mod_wsgi don't."""
    try:
        threading.Thread(daemon=True)
    except RuntimeError:
        raise RuntimeError("fencepost needs daemon threads, which this subinterpreter forbids: use it in the main interpreter, or in a process") from None


def _connect(driver: Driver, given: _Arguments) -> Nodes:
    """Validates the settings, fills in the missing ones from the environment, and returns the Nodes. It opens no
    connection."""
    token, token_file = given.auth_token or Secret(""), given.auth_token_file
    if given.auth_token is None and token_file is None:
        token, token_file = Secret(os.environ.get("FENCEPOST_AUTH_TOKEN", "")), _variable("AUTH_TOKEN_FILE")
    token = Secret(token.lstrip("\ufeff").strip())  # drop a byte order mark and white space
    if not token.isprintable():
        raise ValueError("the auth token contains a line break or another unprintable character")
    if token and token_file:
        raise ValueError("give an auth token (FENCEPOST_AUTH_TOKEN) or a token file (FENCEPOST_AUTH_TOKEN_FILE), not both")
    patience = check_seconds("patience", limits.PATIENCE_SECONDS if given.patience is None else given.patience)
    # A retry must reach the cluster while the cluster still remembers its idempotency key. So the patience has the same
    # limit as one request's wait.
    if patience > limits.LONGEST_WAIT_SECONDS:
        raise ValueError(f"patience is at most {limits.LONGEST_WAIT_SECONDS:g} seconds, not {patience}")
    listed = os.environ.get("FENCEPOST_ENDPOINTS", limits.LOCAL_CLUSTER) if given.endpoints is None else given.endpoints
    endpoints = parse_endpoints(driver, listed, has_tls_settings=given.has_tls_settings(), has_auth_token=bool(token or token_file))
    tls: ssl.SSLContext | TLSFiles | None = given.tls
    if tls is not None and not hasattr(tls, "wrap_bio"):  # the only method of the context that the client calls
        raise TypeError(f"tls must be an ssl.SSLContext, not {type(tls).__name__}")
    if tls is not None and (given.tls_ca or given.tls_cert or given.tls_key):
        raise ValueError("give tls or the paths of TLS files, not both")
    if tls is None and any(endpoint.scheme == "https" for endpoint in endpoints):
        # TLSFiles builds an SSLContext from the three files, and rebuilds it when they change. absolute makes a path
        # absolute; its first argument is for error messages.
        tls = TLSFiles(*(absolute(name, path) for name, path in given.tls_paths().items()))
    source: Secret | TokenFile = TokenFile(absolute("the token file", token_file)) if token_file else token
    return Nodes(driver, endpoints, Credentials(driver, source, tls), patience)


def _variable(name: str) -> Secret:
    """Returns the variable FENCEPOST_<name>, which should hold a file's path, or "" if it is not set."""
    # Hide the value, in case the user has put the auth token or private key itself there.
    return Secret(os.environ.get("FENCEPOST_" + name, "").strip())


def _warn_of_clear_text(endpoints: Sequence[Endpoint], given: _Arguments) -> None:
    """Warns about http:// endpoints if the user has TLS settings, or has written https:// in another endpoint (C26).

    An auth token doesn't count, because a sidecar may add the TLS."""
    plain = dict.fromkeys(endpoint.url for endpoint in endpoints if endpoint.scheme == "http")
    if plain and (given.has_tls_settings() or any(endpoint.scheme == "https" and endpoint.scheme_was_given for endpoint in endpoints)):
        log.warning("endpoint %s does not use TLS, so requests and any auth token travel in clear text; write it with https://", ", ".join(plain))
