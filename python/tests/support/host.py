"""The checkout and the operating system that the tests run on."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]
WINDOWS = sys.platform == "win32"

unix_only = pytest.mark.skipif(WINDOWS, reason="needs Unix")
linux_only = pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")
