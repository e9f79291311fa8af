"""Installs conda-forge packages with their dependencies.

Usage: install.py 'PACKAGE==VERSION ...' DIRECTORY [PLATFORM]
"""

import asyncio
import os
import sys
from pathlib import Path

from rattler import (
    Gateway,
    GenericVirtualPackage,
    PackageName,
    Platform,
    Version,
    VirtualPackage,
    install,
    solve,
)

CHANNEL = "https://conda.anaconda.org/conda-forge"
# By default, rattler keeps its downloads in the home directory.
CACHE = Path("target/conda-cache").resolve()


async def main(package: str, directory: str, platform: str = "") -> None:
    target = Platform(platform) if platform else Platform.current()
    # The detected virtual packages describe this machine, and not Windows.
    windows = GenericVirtualPackage(PackageName("__win"), Version("10"), "0")
    virtual = [windows] if target.is_windows else VirtualPackage.detect()
    packages = await solve(
        [CHANNEL], package.split(), Gateway(CACHE), platforms=[target, "noarch"], virtual_packages=virtual
    )
    await install(packages, target_prefix=directory, cache_dir=CACHE / "packages", platform=target)


asyncio.run(main(*sys.argv[1:]))
# rattler's threads sometimes crash the interpreter during a normal shutdown.
os._exit(0)
