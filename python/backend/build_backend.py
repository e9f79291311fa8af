"""The PEP 517 build backend: maturin's, with the command line added to the wheel as a script.

maturin builds either an extension module or a program, so this module runs it once for each. Both
runs get the same `build-args`, such as `--target` or `--zig`. To pack a program that is already
built, set `REDISMUTEX_WHEEL_PROGRAM` to its absolute path.
"""

from __future__ import annotations

import errno
import os
import shutil
import sys
import tempfile
import zipfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import maturin

BACKEND = Path(__file__).resolve().parent
ROOT = BACKEND.parent.parent
# maturin packs the directory `<module-name>.data`, if it exists.
WHEEL_DATA = ROOT / "redismutex._core.data"

# maturin reads pyproject.toml in the working directory, and `pip install ./python` starts below it.
os.chdir(ROOT)
os.environ["MATURIN_NO_MISSING_BUILD_BACKEND_WARNING"] = "1"

build_sdist = maturin.build_sdist
get_requires_for_build_editable = maturin.get_requires_for_build_editable
get_requires_for_build_sdist = maturin.get_requires_for_build_sdist
get_requires_for_build_wheel = maturin.get_requires_for_build_wheel
prepare_metadata_for_build_editable = maturin.prepare_metadata_for_build_editable
prepare_metadata_for_build_wheel = maturin.prepare_metadata_for_build_wheel


def build_wheel(
    wheel_directory: str, config_settings: Mapping[str, Any] | None = None, metadata_directory: str | None = None
) -> str:
    with _only_build_in_tree(), _staged_program(config_settings):
        return maturin.build_wheel(wheel_directory, config_settings, metadata_directory)


def build_editable(
    wheel_directory: str, config_settings: Mapping[str, Any] | None = None, metadata_directory: str | None = None
) -> str:
    with _only_build_in_tree(), _staged_program(config_settings):
        return maturin.build_editable(wheel_directory, config_settings, metadata_directory)


@contextmanager
def _only_build_in_tree() -> Iterator[None]:
    """Waits for other builds, which share `WHEEL_DATA` and maturin's files in target/."""
    (ROOT / "target").mkdir(exist_ok=True)
    # The system releases the lock when the file is closed, also if the build is killed.
    with (ROOT / "target" / "wheel.lock").open("a") as file:
        if sys.platform == "win32":
            import msvcrt

            while True:
                try:
                    msvcrt.locking(file.fileno(), msvcrt.LK_LOCK, 1)
                    break
                except OSError as error:
                    # `LK_LOCK` gives up after ten seconds.
                    if error.errno != errno.EDEADLOCK:
                        raise
        else:
            import fcntl

            fcntl.flock(file, fcntl.LOCK_EX)
        yield


@contextmanager
def _staged_program(config_settings: Mapping[str, Any] | None) -> Iterator[None]:
    """Puts the command line into `WHEEL_DATA` for the duration of one build."""
    # A build that was killed may have left a program for another target.
    shutil.rmtree(WHEEL_DATA, ignore_errors=True)
    args = maturin.get_maturin_pep517_args(config_settings)
    if os.name == "nt" or any("-pc-windows-" in arg for arg in args):
        name, content = "redismutex.cmd", (BACKEND / "redismutex.cmd").read_bytes()
    else:
        prebuilt = os.environ.get("REDISMUTEX_WHEEL_PROGRAM")
        name, content = "redismutex", Path(prebuilt).read_bytes() if prebuilt else _build_program(args)
    script = WHEEL_DATA / "scripts" / name
    try:
        script.parent.mkdir(parents=True)
        script.write_bytes(content)
        script.chmod(0o755)
        yield
    finally:
        shutil.rmtree(WHEEL_DATA, ignore_errors=True)


def _build_program(args: list[str]) -> bytes:
    """Builds the command line as a wheel of its own, so that maturin checks it for manylinux."""
    args = [*args, "--bindings", "bin", "--manifest-path", "crates/redismutex-cli/Cargo.toml"]
    with tempfile.TemporaryDirectory() as directory:
        # Without `--out`, a wheel that lacks the extension module would stay in target/wheels.
        settings = {"maturin.build-args": [*args, "--out", os.path.join(directory, "out")]}
        with zipfile.ZipFile(Path(directory, maturin.build_wheel(directory, settings))) as wheel:
            (script,) = (name for name in wheel.namelist() if name.endswith(".data/scripts/redismutex"))
            return wheel.read(script)
