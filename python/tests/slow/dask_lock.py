"""A `Lock` as the argument `lock=` of Dask. `cargo xtask slow frameworks` installs Dask and names this file."""

from __future__ import annotations

import sys

import pytest

from support.processes import run_program

PROGRAM = """
import contextlib, os, sys, time
import dask.array, distributed, numpy, redismutex

class Target:
    def __setitem__(self, index, chunk):
        # A second writer would find the folder.
        os.mkdir("writing")
        time.sleep(0.02)
        with open("written", "a") as file:
            print(*chunk, file=file)
        os.rmdir("writing")

if __name__ == "__main__":
    url, key, scheduler = sys.argv[1:]
    lock = redismutex.Lock(url, key)
    with contextlib.ExitStack() as stack:
        if scheduler == "distributed":
            client = distributed.Client(n_workers=2, threads_per_worker=2, host="127.0.0.1", dashboard_address=None)
            scheduler = stack.enter_context(client)
        source = dask.array.from_array(numpy.arange(16), chunks=1, lock=lock)
        dask.array.store(source, Target(), lock=lock, scheduler=scheduler)
"""


@pytest.mark.parametrize("scheduler", ["threads", "processes", "distributed"])
def test_workers_write_one_at_a_time(server, key, scheduler, tmp_path):
    (tmp_path / "program.py").write_text(PROGRAM)
    ended = run_program([sys.executable, "program.py", server.url, key, scheduler], cwd=tmp_path)
    assert ended.returncode == 0, ended.stderr
    assert sorted(map(int, (tmp_path / "written").read_text().split())) == list(range(16))
