"""The release workflows, the build backend and the description on PyPI."""

import re
import shutil
import subprocess
import sys
import time

import pytest
import yaml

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


@pytest.mark.parametrize("workflow", ["wheels.yml", "binaries.yml"])
def test_publishing_waits_for_every_other_job(workflow):
    jobs = (ROOT / ".github/workflows" / workflow).read_text().partition("\njobs:\n")[2]
    needs = re.search(r"\n  publish:\n.*?needs: \[(.*?)\]", jobs, re.DOTALL)[1].split(", ")
    assert {*needs, "publish"} == set(re.findall(r"^  ([\w-]+):$", jobs, re.MULTILINE))


@pytest.mark.parametrize("workflow", sorted((ROOT / ".github/workflows").iterdir()), ids=lambda it: it.name)
def test_each_job_has_a_time_limit(workflow):
    jobs = yaml.safe_load(workflow.read_text())["jobs"]
    assert [name for name, job in jobs.items() if "runs-on" in job and "timeout-minutes" not in job] == []


@pytest.mark.parametrize(
    ("tag", "repository", "complaint"),
    [
        ("v9.8.7", "https://example.org/lock", None),
        ("v9.8.70", "https://example.org/lock", "the version in Cargo.toml is 9.8.7"),
        ("v9.8.7", "", "`repository` in Cargo.toml is empty"),
    ],
)
def test_tag_needs_its_version_and_a_repository(tmp_path, tag, repository, complaint):
    manifest = (ROOT / "Cargo.toml").read_text()
    for name, value in {"version": "9.8.7", "repository": repository}.items():
        manifest = re.sub(rf'^{name} = ".*"$', f'{name} = "{value}"', manifest, flags=re.MULTILINE)
    (tmp_path / "Cargo.toml").write_text(manifest)
    command = [sys.executable, str(ROOT / ".github/scripts/check_tag.py"), tag]
    check = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert check.returncode == (1 if complaint else 0)
    assert complaint in check.stderr if complaint else not check.stderr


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
