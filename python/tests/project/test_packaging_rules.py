"""The release workflows, the build backend and the description on PyPI."""

import re
import shutil
import subprocess
import sys
import time

from support.host import ROOT, unix_only
from support.waiting import PATIENCE

# Stands in for maturin: says when it packs, and packs what is staged once a line arrives.
FAKE_MATURIN = """
from pathlib import Path
def get_maturin_pep517_args(settings):
    return []
def build_wheel(*args):
    print("packs", flush=True)
    input()
    return Path("redismutex._core.data/scripts/redismutex").read_text()
def __getattr__(name):
    return None
"""
BUILD = "import build_backend as it; print('begins', flush=True); print(it.build_wheel('dist'))"


def test_publishing_waits_for_every_other_job():
    jobs = (ROOT / ".github/workflows/wheels.yml").read_text().partition("\njobs:\n")[2]
    needs = re.search(r"\n  publish:\n.*?needs: \[(.*?)\]", jobs, re.DOTALL)[1].split(", ")
    assert {*needs, "publish"} == set(re.findall(r"^  ([\w-]+):$", jobs, re.MULTILINE))


def test_the_description_has_no_relative_link():
    name = re.search(r'^readme = "(.*)"$', (ROOT / "pyproject.toml").read_text(), re.MULTILINE)[1]
    description = (ROOT / name).read_text()
    assert re.findall(r"\]\((?!https://|#).*?\)", description) == []


@unix_only
def test_two_builds_in_one_tree_each_pack_their_own_program(tmp_path):
    backend = shutil.copytree(ROOT / "python/backend", tmp_path / "python/backend")
    (backend / "maturin.py").write_text(FAKE_MATURIN)

    def begin(program):
        (tmp_path / program).write_text(program)
        environment = {"PYTHONPATH": str(backend), "REDISMUTEX_WHEEL_PROGRAM": str(tmp_path / program)}
        pipe = subprocess.PIPE
        build = subprocess.Popen([sys.executable, "-c", BUILD], env=environment, stdin=pipe, stdout=pipe, text=True)
        assert build.stdout.readline() == "begins\n"
        return build

    with begin("first") as first:
        assert first.stdout.readline() == "packs\n"
        with begin("second") as second:
            # Time in which the second build would replace the program of the first.
            time.sleep(0.3)
            packed = [build.communicate("\n", PATIENCE)[0].split()[-1:] for build in (first, second)]
    assert packed == [["first"], ["second"]]
    assert not (tmp_path / "redismutex._core.data").exists()
