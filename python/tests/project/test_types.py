"""mypy sees the types inside the package: it rejects misspelled names and a wrong call."""

import sys

import pytest

from support.host import ROOT, unix_only
from support.processes import run_program
from support.waiting import PATIENCE

PACKAGE = ROOT / "python/python/redismutex"
WRONG_CALL = ("Inspect(inner.lookup_name", "ReleaseByForce(inner.lookup_name", 'incompatible type "bool"')
# For each file: the right text, the mistake that replaces it, and a part of mypy's error.
MISTAKES = {
    "_frameworks/transactions.py": [
        ("if not each.is_valid():", "if not each.is_valid:", "[truthy-function]"),
        ("if guard.is_valid():", "if guard.is_vaild():", '"is_vaild"'),
        ("inner.lookup_name(", "inner.lookup_nmae(", '"lookup_nmae"'),
        ("[each.value for", "[each.fence for", "List comprehension has incompatible type"),
        ('holder["holders"]', 'holder["holdres"]', '"holdres"'),
        ("each.remaining())", "each.remaining)", '"max"'),
        ("guard.leak()", "guard.laek()", '"laek"'),
    ],
    "_lock/acquire.py": [("guard.leak()", "guard.laek()", '"laek"')],
    "_lock/extend.py": [('["holders"]', '["holdres"]', '"holdres"')],
    "_lock/state.py": [
        ("options.min_hold", "_min_hlod", '"_min_hlod"'),
        ("lock.local.grant", "lock.local.grnat", '"grnat"'),
    ],
    "_patterns/leader.py": [
        ("held.give_back()", "held.give_bakc()", '"give_bakc"'),
        ('record["value"]', 'record["valeu"]', '"valeu"'),
    ],
    "mutex.py": [WRONG_CALL],
    "aio.py": [WRONG_CALL],
}


@pytest.mark.slow
@unix_only
def test_mypy_rejects_mistakes_in_the_package(tmp_path):
    command = [sys.executable, "-m", "mypy", "--no-site-packages", "--cache-dir", str(tmp_path)]
    expected = []
    for number, (name, mistakes) in enumerate(MISTAKES.items()):
        text, changed = (PACKAGE / name).read_text(), tmp_path / f"changed_{number}.py"
        for right, wrong, error in mistakes:
            assert right in text, f"{name} has changed: choose another place for {wrong}"
            text = text.replace(right, wrong, 1)
            expected.append((f"redismutex/{name}:", error))
        changed.write_text(text)
        command += ["--shadow-file", str(PACKAGE / name), str(changed)]
    # `__init__.py` does not import the integrations, which alone use `transactions.py`.
    roots = [str(PACKAGE / name) for name in ("__init__.py", "_frameworks/transactions.py")]
    ran = run_program([*command, *roots], 4 * PATIENCE, cwd=tmp_path)
    lines = ran.stdout.splitlines()
    accepted = [(file, error) for file, error in expected if not any(file in it and error in it for it in lines)]
    assert not accepted, f"mypy accepts {accepted}:\n{ran.stdout}"
