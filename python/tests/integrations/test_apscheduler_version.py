"""The integration accepts APScheduler 3 and refuses 4. The gate runs this with both."""

from __future__ import annotations

import importlib.metadata

from support.processes import run_script


def test_module_imports_or_names_the_supported_version():
    ran = run_script("import redismutex.apscheduler")
    if importlib.metadata.version("apscheduler").startswith("3."):
        assert ran.returncode == 0, ran.stderr
    else:
        assert "ImportError: redismutex.apscheduler supports APScheduler 3 only" in ran.stderr
