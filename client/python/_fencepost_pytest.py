"""The pytest plugin: the fixture fencepost_server, and the marker fencepost_unfenced.

pytest loads this module through its entry point in every run, whether or not the tests use fencepost. So the module
lives outside the fencepost package, and imports the package only when a test uses the fixture or the marker."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from fencepost.testing import Server


@pytest.fixture
def fencepost_server() -> Iterator[Server]:
    """A fresh fencepost node for this test. Its methods can take a lease away (revoke), give it to a successor
    (replace), and install the SQL guard in a database (install_guard). See fencepost.testing."""
    from fencepost.testing import start

    with start() as server:
        yield server


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "fencepost_unfenced: run the fenced blocks of this test and its fixtures without the fence")


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Iterator[None]:
    """Switches the fence off for a test that has the marker fencepost_unfenced, and for its fixtures. Their `with
    fenced(...)` blocks then only log a warning, and don't call the SQL guard.

    The switch is a marker so that no environment variable can turn the fence off. An option or a fixture would not do,
    because PYTEST_ADDOPTS can set any option, and through options can request any fixture."""
    if item.get_closest_marker("fencepost_unfenced") is None:
        yield
        return
    from fencepost.testing import without_fence

    with without_fence():
        yield
