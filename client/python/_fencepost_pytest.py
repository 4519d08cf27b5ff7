"""The fixture fencepost_server. pytest loads this module by its entry point, in every run.

So it is outside the package, and imports that only when a test asks for the fixture."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from fencepost.testing import Server


@pytest.fixture
def fencepost_server() -> Iterator[Server]:
    """A fresh fencepost node for this test, with revoke and replace. See fencepost.testing."""
    from fencepost.testing import start

    with start() as server:
        yield server
