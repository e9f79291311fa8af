"""Runs the Python examples of the READMEs and the manual."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import pytest
import redis

import redismutex
from support.dropped_guards import forbid_dropped_guards
from support.host import ROOT
from support.processes import run_script
from support.servers import Server
from support.waiting import LONG_LEASE, PATIENT

DOCUMENTS = [ROOT / "README.md", ROOT / "python/README.md", *sorted((ROOT / "docs").rglob("*.md"))]
# job_queues.py runs these examples, with packages that only `cargo xtask slow frameworks` installs.
DOCUMENTS.remove(ROOT / "docs/integrations/job-queues.md")
# test_tutorial.py runs these programs, which need terminals and each other.
DOCUMENTS.remove(ROOT / "docs/start/tutorial.md")
SECTIONS_TESTED_ELSEWHERE = [
    # slow/tokens runs these examples, with SDKs that only `cargo xtask slow tokens` installs.
    (ROOT / "docs/operations/connecting.md", "Logins by token"),
    # test_rotating_password.py runs this one, which needs a user and its file.
    (ROOT / "docs/operations/connecting.md", "A password that rotates"),
]
# This call changes redis-py for a whole process, so its examples run in a child.
PATCH = "patch_redis_py("


def blocks(patching: bool) -> list[Any]:
    found = []
    for document in DOCUMENTS:
        text = document.read_text()
        for match in re.finditer(r"^```python\n(.*?)^```", text, re.MULTILINE | re.DOTALL):
            before = text[: match.start()]
            line = before.count("\n") + 2
            section = before.rpartition("\n## ")[2].partition("\n")[0]
            if (PATCH in match[1]) == patching and (document, section) not in SECTIONS_TESTED_ELSEWHERE:
                found.append(pytest.param(document, line, match[1], id=f"{document.relative_to(ROOT)}:{line}"))
    return found


@pytest.mark.parametrize(("document", "line", "text"), blocks(patching=False))
@pytest.mark.usefixtures("no_dropped_guard")
def test_block(
    document: Path,
    line: int,
    text: str,
    server: Server,
    local_place: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """With this test's server where the document says localhost:6379."""
    for other in ("celery", "fastapi", "flask", "django"):
        if other in text:
            pytest.importorskip(other)
    monkeypatch.setenv("REDISMUTEX_URL", server.url)
    made = redis.StrictRedis
    monkeypatch.setattr(redis, "StrictRedis", lambda **settings: made(**{**settings, "port": server.port}))
    text = text.replace("localhost:6379", f"localhost:{server.port}")
    exec(compile("\n" * (line - 1) + text, str(document), "exec"), {"__name__": "example"})


@pytest.mark.parametrize(("document", "line", "text"), blocks(patching=True))
@pytest.mark.usefixtures("no_dropped_guard")
def test_block_that_patches_redis_py(document: Path, line: int, text: str, server: Server) -> None:
    check = "import redis, sys\nassert isinstance(redis.from_url(sys.argv[1]).lock('a'), redismutex.Lock)"
    ended = run_script(f"{text}\n{check}", server.url)
    assert ended.returncode == 0, ended.stderr


@pytest.mark.parametrize("run", [lambda text: exec(text, {}), run_script], ids=["here", "in a child"])
def test_example_that_drops_its_guard_fails(run: Any, server: Server, key: str, tmp_path: Path) -> None:
    with pytest.raises(AssertionError, match=key), forbid_dropped_guards(tmp_path):
        run(f"import redismutex\nredismutex.RedisMutex({server.url!r}, **{PATIENT}).acquire({key!r})")


def test_tasks_of_celery(server: Server, key: str) -> None:
    """Skip, retry and raise, in a real Celery that runs its tasks on the spot."""
    celery = pytest.importorskip("celery")
    app = celery.Celery("jobs", broker="memory://", backend="cache+memory://")
    app.conf.task_always_eager = True
    app.conf.task_store_eager_result = False
    conn = server.client()
    tries: list[int] = []

    def task(on_busy: str, **options: Any) -> Any:
        @app.task(name=f"{key}.{on_busy}", **options)
        @redismutex.with_redismutex(conn, key, blocking=False, on_busy=on_busy, expiry=LONG_LEASE)
        def work(*_: Any) -> str:
            return "done"

        return work

    skip, fails = task("skip"), task("raise")
    retry = task("retry", bind=True, max_retries=2, default_retry_delay=0)
    assert [skip.delay().get(), fails.delay().get(), retry.delay().get()] == ["done"] * 3
    conn.set(key, "somebody", ex=LONG_LEASE)
    assert skip.delay().get() is None
    with pytest.raises(redismutex.MutexLockError):
        fails.delay().get()

    class Twice(redismutex.with_redismutex):
        def generate_key(self, *args: Any, **kwargs: Any) -> str:
            tries.append(1)
            if len(tries) == 2:
                conn.delete(key)
            return key

    @app.task(bind=True, max_retries=2, default_retry_delay=0)
    @Twice(conn, blocking=False, on_busy="retry")
    def again(_: Any) -> str:
        return "done"

    assert again.delay().get() == "done"
    assert len(tries) == 2
    with pytest.raises(TypeError, match="bind=True"):
        conn.set(key, "somebody", ex=LONG_LEASE)
        redismutex.with_redismutex(conn, key, blocking=False, on_busy="retry")(lambda: None)()
