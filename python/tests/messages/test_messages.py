"""Provokes each incident, and compares its messages with `snapshot.txt`. UPDATE=1 rewrites that."""

from __future__ import annotations

import inspect
import os
import re
import textwrap
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from support.host import linux_only

from .incidents import INCIDENTS, Incident
from .scene import PASSWORD, Scene

SNAPSHOT = Path(__file__).with_name("snapshot.txt")
HEAD = """\
The messages of ordinary incidents. Each heading says what really happened, and each paragraph is
one process. Hosts, ids and durations are examples. Lines that depend on timing are left out.
To rewrite this file: UPDATE=1 pytest python/tests/messages"""
# An incident mostly waits.
CONCURRENT_INCIDENTS = 3
CONTROL_CHARACTER = r"[\x00-\x09\x0b-\x1f\x7f-\x9f]"
# A duration that is not rounded does not match, and so fails the comparison.
DURATION = r"(?<![\w.])(\d+h \d+m|\d+m \d+s|\d+(\.\d)?s|\d+ms)\b"


def provoke(incident: Incident, folder: Path) -> str:
    with Scene(folder / incident.__name__) as scene:
        try:
            incident(scene)
        finally:
            output = "".join(client.output() for client in scene.clients)
            print(f"{incident.__name__}:\n{output}")
    assert PASSWORD not in output
    assert not re.search(CONTROL_CHARACTER, output)
    heading = textwrap.fill(inspect.getdoc(incident), 100, initial_indent="## ", subsequent_indent="## ")
    return f"{heading}\n\n{scene.transcript()}"


def with_durations_of(snapshot: str, sections: list[str]) -> list[str]:
    """Replaces each section by the snapshot's, if the two differ only in their durations."""
    known = {re.sub(DURATION, "TIME", it): it for it in snapshot.rstrip().split("\n\n\n")}
    return [known.get(re.sub(DURATION, "TIME", it), it) for it in sections]


@linux_only
@pytest.mark.timed
def test_messages_of_ordinary_incidents_equal_the_snapshot(tmp_path: Path) -> None:
    with ThreadPoolExecutor(CONCURRENT_INCIDENTS) as pool:
        sections = list(pool.map(lambda incident: provoke(incident, tmp_path), INCIDENTS))
    snapshot = SNAPSHOT.read_text(encoding="utf-8")
    printed = "\n\n\n".join([HEAD, *with_durations_of(snapshot, sections)]) + "\n"
    if os.environ.get("UPDATE") == "1":
        SNAPSHOT.write_text(printed, encoding="utf-8")
    else:
        assert printed == snapshot, "if the new messages are right, run this test with UPDATE=1"
