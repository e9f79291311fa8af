"""The names by which pickles pass between 2.7.0 and today's code, in both directions."""

import inspect
import io
import pickle
import sys

import cloudpickle
import pytest

import redismutex
from redismutex import aio, with_redismutex
from support.processes import run_program
from support.waiting import done

MOVED = {
    "_mutex.several_keys": [redismutex.MultiGuard],
    "_mutex.turns": [redismutex.Turns],
    "_mutex.aio_guard": [aio.Acquisition, aio.Guard, aio.Lost, aio.Turn],
    "_mutex.aio_several_keys": [aio.MultiGuard],
    "_mutex.aio_turns": [aio.Turns],
    "guard": [redismutex.Guard, redismutex.Lost],
    "periods": [redismutex.Turn],
}
#: The globals of a decorated function that 2.7.0 can supply.
GLOBALS_OF_2_7 = {
    *("BlockTimeExceedError", "MutexError", "MutexLockError", "common", "contextlib", "functools"),
    *("_checked_result", "_log_done", "_name", "busy_mode", "drive", "log_skip", "without_frames"),
}


@pytest.mark.parametrize("module", MOVED)
def test_class_is_found_under_its_released_name_and_stored_under_a_public_one(module):
    for kind in MOVED[module]:
        stored = f"credismutex.{module}\n{kind.__name__}\n.".encode()
        assert pickle.loads(stored) is kind
        assert b"._" not in pickle.dumps(kind, 0)
    assert run_program([sys.executable, "-c", f"import pickle; pickle.loads({stored!r})"]).returncode == 0


async def coroutine():
    pass


@pytest.mark.parametrize("function", [lambda: None, coroutine])
def test_code_that_cloudpickle_stores_names_nothing_new(server, function):
    locked = with_redismutex(server.url, "key")(function)
    assert inspect.getclosurevars(locked).globals.keys() <= GLOBALS_OF_2_7


class NameRecorder(pickle.Unpickler):
    """Records the classes and functions that a pickle names."""

    def __init__(self, stored):
        super().__init__(io.BytesIO(stored))
        self.names = set()

    def find_class(self, module, name):
        self.names.add((module, name))
        return super().find_class(module, name)


@pytest.mark.parametrize("function", [lambda: None, coroutine])
async def test_function_that_has_run_is_stored_with_the_released_cache(server, key, function):
    locked = with_redismutex(server.url, key)(function)
    await done(locked())
    recorder = NameRecorder(cloudpickle.dumps(locked))
    loaded = recorder.load()
    assert {name for module, name in recorder.names if module.endswith(".mutex_cache")} == {"MutexCache"}
    cache = inspect.getclosurevars(loaded).nonlocals["current"]
    assert vars(cache).keys() == {"_decorator", "_kind", "_made"}
    await done(loaded())
