"""Keeps the tests away from the cluster and the credentials that the shell names."""

import os
import subprocess
from collections.abc import Iterator

import pytest

from fencepost._devprocess import is_setting

from .servers import ROOT, real_node


@pytest.fixture(scope="session", autouse=True)
def environment() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        for name in list(filter(is_setting, os.environ)):
            patch.delenv(name)
        program = subprocess.check_output([ROOT / "scripts" / "test-program.sh"], text=True).strip()
        patch.setenv("FENCEPOST_BIN", program)
        patch.setenv("FENCEPOST_ENDPOINTS", real_node())
        yield
