"""Collects the lines of the logger `redismutex.dropped`, in this process and in its children."""

from __future__ import annotations

import contextlib
import gc
import logging
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

# Python imports `sitecustomize` at its start, so this reaches the workers of Celery and of web
# servers. A filter survives their set-up of logging, which may remove handlers.
SITECUSTOMIZE = """
import logging

def record(line):
    with open({log!r}, "a") as log:
        print(line.getMessage(), file=log)
    return True

logging.getLogger("redismutex.dropped").addFilter(record)
"""


def assert_only_a_drop_is_logged(stderr: str) -> None:
    """For a program that drops guards on purpose: one line, however many it drops, and no other."""
    assert len(stderr.splitlines()) == 1, stderr
    assert stderr.endswith("by the logger redismutex.dropped\n"), stderr


@contextlib.contextmanager
def forbid_dropped_guards(folder: Path) -> Iterator[None]:
    """Fails at its end if a guard was garbage collected while it held its lock."""
    log = folder / "dropped.log"
    (folder / "sitecustomize.py").write_text(SITECUSTOMIZE.format(log=str(log)))
    logger = logging.getLogger("redismutex.dropped")
    with contextlib.closing(logging.FileHandler(log)) as handler, pytest.MonkeyPatch.context() as patch:
        # The garbage of earlier tests must not count.
        gc.collect()
        try:
            logger.addHandler(handler)
            patch.setenv("PYTHONPATH", str(folder), prepend=os.pathsep)
            patch.setattr("redismutex._log.state.has_logged_drop", False)
            yield
            gc.collect()
        finally:
            logger.removeHandler(handler)
    assert not log.read_text(), log.read_text()
