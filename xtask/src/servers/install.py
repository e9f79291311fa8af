"""Installs a conda-forge package with its dependencies: install.py PACKAGE==VERSION DIRECTORY"""

import asyncio
import os
import sys

from rattler import VirtualPackage, install, solve

CHANNEL = "https://conda.anaconda.org/conda-forge"


async def main(package: str, directory: str) -> None:
    packages = await solve([CHANNEL], [package], virtual_packages=VirtualPackage.detect())
    await install(packages, target_prefix=directory)


asyncio.run(main(*sys.argv[1:]))
# rattler's threads sometimes crash the interpreter during a normal shutdown.
os._exit(0)
