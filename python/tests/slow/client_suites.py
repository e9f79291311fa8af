"""The lock tests of the newest redis-py and valkey-py, run on our classes. `cargo xtask slow frameworks`
fetches their sources and names this file; the gate does not collect it."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import Callable, NamedTuple
from xml.etree import ElementTree

import pytest

from support.processes import run_program
from support.servers import Server

FILES = ["tests/test_lock.py", "tests/test_asyncio/test_lock.py"]
# The options that name servers. Their defaults are fixed ports, and the tests call FLUSHDB.
URL_OPTIONS = {"redis": ["--redis-url", "--redis-mod-url"], "valkey": ["--valkey-url"]}
# A pytest plugin. The tests import `Lock` from these modules, and pass it as `lock_class`.
PLUGIN = """
import {library}.asyncio.lock, {library}.lock, redismutex.aio

{library}.lock.Lock = redismutex.Lock
{library}.asyncio.lock.Lock = redismutex.aio.Lock
"""


class Difference(NamedTuple):
    """Tests that fail by design. docs/internals/testing.md counts them."""

    reason: str
    #: A part of the failing statement, so that a listed test cannot fail for another reason.
    statement: str
    tests: list[str]


DIFFERENCES = [
    Difference(
        "a lock without a timeout has a lease",
        'ttl("foo") == -1',
        ["test_lock", "test_reacquire_lock_zero_timeout_keeps_lock"],
    ),
    Difference(
        "extend with timeout=0 raises LockError, not LockNotOwnedError, since the lock is owned",
        "a lock with no timeout",
        [
            "test_extend_lock_zero_additional_time_replace_ttl_raises_error",
            "test_extend_lock_zero_timeout_without_replace_raises_error",
        ],
    ),
    Difference(
        "a waiter does not call the sleep function that the test has replaced",
        "assert fake_lock_time.",
        [
            "test_acquire_sleep_overrides_constructor_sleep",
            "test_blocking_timeout",
            "test_blocking_timeout_sleep_overrides_constructor_sleep",
            "test_context_manager_blocking_timeout",
        ],
    ),
    Difference(
        "a waiter uses its whole blocking_timeout, even if sleep is longer",
        "assert bt > ",
        ["test_high_sleep_small_blocking_timeout"],
    ),
]


def unpack(library: str, directory: Path) -> Path:
    """Unpacks the newest source distribution, which has the tests."""
    (archive,) = Path(os.environ["REDISMUTEX_TEST_SOURCES"]).glob(f"{library}-*.tar.gz")
    ended = run_program(["tar", "-xzf", archive], cwd=directory)
    assert ended.returncode == 0, ended.stderr
    return directory / archive.name.removesuffix(".tar.gz")


def reason(case: ElementTree.Element) -> str:
    """Why a test case of a JUnit report has not passed, or "passed"."""
    problems = [child for child in case if child.tag in ("failure", "error", "skipped")]
    if not problems:
        return "passed"
    name = case.attrib["name"].split("[")[0]
    lines = [line for line in (problems[0].text or "").splitlines() if line.startswith(">")]
    for difference in DIFFERENCES:
        if name in difference.tests and len(problems) == 1 and lines and difference.statement in lines[-1]:
            return difference.reason
    return "unlisted"


@pytest.mark.timed
@pytest.mark.parametrize("library", URL_OPTIONS)
def test_only_listed_tests_fail(own_server: Callable[..., Server], tmp_path: Path, library: str) -> None:
    source, report = unpack(library, tmp_path), tmp_path / "report.xml"
    (source / "switch_locks.py").write_text(PLUGIN.format(library=library))
    url = f"{library}://127.0.0.1:{own_server(patient=False).port}/0"
    urls = [f"{option}={url}" for option in URL_OPTIONS[library]]
    # `python -m` puts `source` first on the path, before the installed version of the library.
    command = [sys.executable, "-m", "pytest", "-q", "-p", "switch_locks", f"--junitxml={report}"]
    ended = run_program([*command, *urls, *FILES], cwd=source)
    assert ended.returncode in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED), ended.stdout + ended.stderr

    cases = list(ElementTree.parse(report).iter("testcase"))
    outcomes: dict[str, list[str]] = {}
    for case in cases:
        outcomes.setdefault(reason(case), []).append(f"{case.attrib['classname']}.{case.attrib['name']}")
    print(f"\n{source.name}: {len(cases)} tests")
    for outcome, names in outcomes.items():
        print(f"{len(names):4} {outcome}")
    assert "unlisted" not in outcomes, "\n".join([ended.stdout, "Unlisted failures:", *outcomes["unlisted"]])
    for file in FILES:
        module = file.removesuffix(".py").replace("/", ".")
        assert any(name.startswith(module) for name in outcomes.get("passed", [])), f"nothing passed in {file}"
    assert set(outcomes) != {"passed"}, "no difference has shown: are the tests still given our classes?"
