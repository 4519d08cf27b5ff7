"""Parses the nodes' URLs (endpoints), and resolves each to its IP addresses."""

import contextlib
import functools
import ipaddress
import re
import socket
import urllib.parse
from collections.abc import Sequence
from typing import Any, NamedTuple

from .. import _limits as limits
from .._errors import log
from .._runtime.driver import Background, Driver


class Endpoint:
    """A URL, and the addresses from the last successful DNS lookup of its host."""

    def __init__(self, driver: Driver, url: str, default_scheme: str = "http") -> None:
        """Parses a URL. Raises ValueError, whose text may quote a part of the URL, such as a password."""
        self.scheme_was_given = "://" in url
        parts = urllib.parse.urlsplit(url if self.scheme_was_given else f"{default_scheme}://{url}")
        # Refuse other schemes, a missing host, white space, control characters, a query and a fragment.
        if parts.scheme not in ("http", "https") or not parts.hostname or re.search(r"[\x00-\x20\x7f?#]", url):
            raise ValueError("not a URL")
        # An @ ends up in the path if a password contains a slash, and :// does if URLs are not separated by commas.
        # The client adds /v1 itself. The mistyped scheme of "http:/x" looks like a host without a port.
        if "@" in parts.path or "://" in parts.path or parts.path.rstrip("/") == "/v1" or (parts.netloc.endswith(":") and parts.path.strip("/")):
            raise ValueError("not a node's URL")
        self.scheme, self.host = parts.scheme, parts.hostname.encode("idna").decode()
        usual_port = 443 if parts.scheme == "https" else 80
        self.port = parts.port or usual_port
        host = f"[{self.host.partition('%')[0]}]" if ":" in self.host else self.host  # an IPv6 address, without its zone
        self.authority = host if self.port == usual_port else f"{host}:{self.port}"  # the value of the Host header
        self.prefix = urllib.parse.quote(parts.path.rstrip("/"), safe="/%:")  # goes before the path of each request
        self.url = f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}{self.prefix}"  # without user and password
        if "@" in parts.netloc:
            _warn_of_password(self.url)
        self.addresses: tuple[Address, ...] = ()
        self.problem = "the name server has not answered"  # why there are no addresses, while there are none
        # The driver waits for DNS, by blocking or with asyncio. Background runs one lookup at a time in a thread or
        # task.
        self._driver, self._lookup = driver, Background(driver)
        self._numeric = False  # the host is an IP address, so it needs no lookups
        with contextlib.suppress(ValueError, OSError):
            ipaddress.ip_address(self.host)
            # With AI_NUMERICHOST, getaddrinfo only parses the address, and doesn't block.
            self._found(socket.getaddrinfo(self.host, self.port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST))
            self._numeric = True

    def refresh(self, soon: bool = False) -> None:
        """Starts a DNS lookup in the background if one is due. It is due ten times sooner with `soon`, or while there
        is no address."""
        if not self._numeric:
            # The second argument is the least time since the start of the last lookup.
            self._lookup.start(self._resolve, limits.LOOKUP_SECONDS / (10 if soon or not self.addresses else 1))

    async def await_lookup(self) -> None:
        """Waits briefly for the background lookup. If there is no address, and no thread or task for a lookup has ever
        been started, it does the lookup itself."""
        if not await self._lookup.wait(limits.CONNECT_SECONDS / 4) and not self.addresses:  # False: never started
            await self._resolve()

    async def _resolve(self) -> None:
        try:
            self._found(await self._driver.resolve(self.host, self.port))
        except OSError as e:
            self.problem = f"DNS lookup failed: {e}"

    def _found(self, found: Sequence[tuple[Any, ...]]) -> None:
        """Stores the addresses from a result of getaddrinfo, without duplicates."""
        self.addresses = tuple(dict.fromkeys(Address(self, family, target) for family, _, _, _, target in found))[: limits.MAX_ADDRESSES]


class Address(NamedTuple):
    """One IP address of an endpoint. For failover, each address counts as a node."""

    endpoint: Endpoint
    family: int
    target: tuple[Any, ...]  # the argument of socket.connect: IP address, port, ...
    cluster: str = ""  # for a discovered member, the cluster id that it must answer with; otherwise ""

    def is_at(self, host: str, port: int) -> bool:
        """Reports whether this address has the port, and has host as its endpoint's name or as its IP address."""
        return port == self.endpoint.port and host.removesuffix(".") in (self.endpoint.host.removesuffix("."), self.target[0])

    def host_and_port(self) -> str:
        """Returns a short name for a list of nodes in a message."""
        host = self.endpoint.host
        return (f"[{host}]" if ":" in host else host) + f":{self.endpoint.port}{self._ip_suffix()}"

    def __str__(self) -> str:
        return self.endpoint.url + self._ip_suffix()

    def _ip_suffix(self) -> str:
        return "" if self.target[0] == self.endpoint.host else f" ({self.target[0]})"


@functools.lru_cache(maxsize=limits.MAX_ADDRESSES)  # the cache makes it warn once per URL
def _warn_of_password(url: str) -> None:
    log.warning("the user and password in the endpoint %s are ignored: use a bearer token", url)


def _is_loopback(endpoint: str) -> bool:
    """Reports whether the host of an endpoint without a scheme is localhost, ::1, or an address in 127.0.0.0/8.

    It asks no DNS. Other spellings, such as 127.1, don't count, so that all clients decide alike."""
    try:
        host = urllib.parse.urlsplit("//" + endpoint).hostname  # in lower case
        return host in ("localhost", "::1") or ipaddress.IPv4Address(host).is_loopback
    except ValueError:
        return False


def parse_endpoints(driver: Driver, given: str | Sequence[str], *, has_tls_settings: bool, has_auth_token: bool) -> list[Endpoint]:
    """Parses a list of URLs. Each string may hold several, separated by commas.

    All URLs without a scheme get the same one (C26). It is https if the client has TLS settings, if another endpoint is
    https, or if http could send the auth token to another machine in clear text."""
    items = [given] if isinstance(given, str) else list(given)
    if not all(isinstance(item, str) for item in items):
        raise TypeError("endpoints must be a str, or a list of them")
    urls = [url.strip() for item in items for url in item.split(",") if url.strip()]
    exposes_token = has_auth_token and any("://" not in url and not _is_loopback(url) for url in urls)
    wants_tls = has_tls_settings or exposes_token or any(url.lower().startswith("https://") for url in urls)
    scheme = "https" if wants_tls else "http"
    endpoints = []
    for number, url in enumerate(urls, 1):
        with contextlib.suppress(ValueError):
            endpoints.append(Endpoint(driver, url, scheme))
        # If nothing was appended, the URL is invalid. Raise here and not in an except clause, so that the traceback
        # omits Endpoint's own error, which may quote a password.
        if len(endpoints) < number:
            # If any URL has an @, a ? or a #, the list may hold a secret. Then give the URL's position, and don't
            # quote it.
            shown = number if re.search("[@?#]", "".join(urls)) else repr(url)
            raise ValueError(f"endpoint {shown} is not a URL like http://host:port. Separate several by commas, and add no /v1, query or fragment")
    if not endpoints:
        raise ValueError("no endpoints: give URLs like http://host:port, or set FENCEPOST_ENDPOINTS")
    return endpoints
