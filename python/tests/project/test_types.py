"""mypy sees the mutexes, guards and records under `Lock`."""

import sys

from conftest import PATIENCE, ROOT, run_program, unix_only

TYPOS = {"guard.leak()": "guard.laek()", "_frozen.min_hold": "_min_hlod", '["holders"]': '["holdres"]'}


@unix_only
def test_mypy_rejects_typos_under_lock(tmp_path):
    source, changed = ROOT / "python/python/redismutex/_lock/base.py", tmp_path / "base.py"
    text = source.read_text()
    for right, wrong in TYPOS.items():
        text = text.replace(right, wrong, 1)
    changed.write_text(text)
    options = ["--no-site-packages", "--cache-dir", str(tmp_path), "--shadow-file", str(source), str(changed)]
    ran = run_program([sys.executable, "-m", "mypy", *options, str(source)], 4 * PATIENCE, cwd=tmp_path)
    assert all(word in ran.stdout for word in ('"laek"', '"_min_hlod"', '"holdres"')), ran.stdout
