"""Several interpreters in one process, as mod_wsgi has them for several applications."""

from __future__ import annotations

import sys

import pytest

from support.processes import read_program, run_script
from support.servers import Server

SCRIPT = read_program("several_interpreters")


@pytest.mark.skipif(sys.version_info < (3, 10), reason="its way to make interpreters is another")
@pytest.mark.parametrize("end", ["destroyed", "left"])
def test_errors_are_those_of_the_interpreter(server: Server, end: str) -> None:
    ran = run_script(SCRIPT, server.url, end)
    assert ran.stdout == "caught\n" * 3 + "ends\n", ran.stderr
    assert ran.returncode == 0, ran.stderr
