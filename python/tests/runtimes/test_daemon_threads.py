"""A process exits normally while a daemon thread runs Python code that the extension called."""

import pytest

from support.processes import read_program, run_script

SCRIPT = read_program("exit_during_callback")


@pytest.mark.parametrize(
    ("transport", "work", "function"),
    [
        ("client", "block", "base.py:_enter"),
        ("client", "block", "guard.py:_leave"),
        ("client", "drop", "base.py:give_back"),
        ("native", "block", "threading.py:main_thread"),
        ("native", "busy", "errors.py:__init__"),
        ("native", "standby", ":queued"),
        ("native", "event_loop", ":set_result"),
    ],
)
def test_exit_during_a_callback(server, key, transport, work, function):
    done = run_script(SCRIPT, server.url, key, transport, work, function)
    assert (done.returncode, done.stdout) == (0, "True"), done.stderr
