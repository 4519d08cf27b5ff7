"""URLs of nodes, and their addresses."""

from __future__ import annotations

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
    """A URL, and the last addresses that DNS gave for its host."""

    def __init__(self, driver: Driver, url: str) -> None:
        """Parses a URL, which must have a scheme. Raises ValueError, whose text may quote a part of the URL, such as a
        password."""
        parts = urllib.parse.urlsplit(url)
        if parts.scheme not in ("http", "https") or not parts.hostname or re.search(r"[\x00-\x20\x7f]", url) or "@" in parts.path:
            raise ValueError("not a URL")
        self.scheme, self.host = parts.scheme, parts.hostname.encode("idna").decode()
        usual_port = 443 if parts.scheme == "https" else 80
        self.port = parts.port or usual_port
        host = f"[{self.host.partition('%')[0]}]" if ":" in self.host else self.host
        self.authority = host if self.port == usual_port else f"{host}:{self.port}"
        self.prefix = urllib.parse.quote(parts.path.rstrip("/"), safe="/%:")
        self.url = f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}{self.prefix}"
        if "@" in parts.netloc:
            _warn_of_password(self.url)
        self.addresses: tuple[Address, ...] = ()
        self.problem = "the name server has not answered"  # while there are no addresses
        self._driver, self._lookup = driver, Background(driver)
        self._numeric = False
        with contextlib.suppress(ValueError, OSError):
            ipaddress.ip_address(self.host)
            self._found(socket.getaddrinfo(self.host, self.port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST))  # only parses
            self._numeric = True

    def refresh(self, soon: bool = False) -> None:
        if not self._numeric:
            self._lookup.start(self._resolve, limits.LOOKUP_SECONDS / (10 if soon or not self.addresses else 1))

    async def await_lookup(self) -> None:
        """Gives a working name server the time to answer."""
        if not await self._lookup.wait(limits.CONNECT_SECONDS / 4) and not self.addresses:
            await self._resolve()

    async def _resolve(self) -> None:
        try:
            self._found(await self._driver.resolve(self.host, self.port))
        except OSError as e:
            self.problem = f"DNS lookup failed: {e}"

    def _found(self, found: Sequence[tuple[Any, ...]]) -> None:
        self.addresses = tuple(dict.fromkeys(Address(self, family, target) for family, _, _, _, target in found))[: limits.MAX_ADDRESSES]


class Address(NamedTuple):
    """One address of an endpoint: the unit of failover."""

    endpoint: Endpoint
    family: int
    target: tuple[Any, ...]  # for socket.connect
    cluster: str = ""  # of a discovered member: the cluster id that it has to answer with

    def is_at(self, host: str, port: int) -> bool:
        return port == self.endpoint.port and host.removesuffix(".") in (self.endpoint.host.removesuffix("."), self.target[0])

    def __str__(self) -> str:
        return self.endpoint.url + ("" if self.target[0] == self.endpoint.host else f" ({self.target[0]})")


@functools.lru_cache(maxsize=limits.MAX_ADDRESSES)  # so it warns once
def _warn_of_password(url: str) -> None:
    log.warning("the user and password in the endpoint %s are ignored: use a bearer token", url)


def parse_endpoints(driver: Driver, given: str | Sequence[str], has_tls_settings: bool) -> list[Endpoint]:
    items = [given] if isinstance(given, str) else list(given)
    if not all(isinstance(item, str) for item in items):
        raise TypeError("endpoints must be a str, or a list of them")
    urls = [url.strip() for item in items for url in item.split(",") if url.strip()]
    wants_tls = has_tls_settings or any(url.lower().startswith("https://") for url in urls)
    scheme = "https://" if wants_tls else "http://"
    endpoints = []
    for number, url in enumerate(urls, 1):
        with contextlib.suppress(ValueError):
            endpoints.append(Endpoint(driver, url if "://" in url else scheme + url))
        if len(endpoints) < number:
            shown = number if re.search("[@?]", "".join(urls)) else repr(url)  # it may contain a password
            raise ValueError(f"endpoint {shown} is not a URL like http://host:port")
    if not endpoints:
        raise ValueError("no endpoints: give URLs like http://host:port, or set FENCEPOST_ENDPOINTS")
    return endpoints
