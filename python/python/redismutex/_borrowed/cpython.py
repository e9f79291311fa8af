"""The private names of Python's standard library."""

from __future__ import annotations

import queue
import sys
from importlib import import_module
from typing import Any, Callable

from .base import PYTHON, Borrowed

THREAD_POOL_MODULE = "concurrent.futures.thread"

POOL_EXIT = Borrowed(PYTHON, ["_shutdown"], cannot="notice that thread pools refuse a scheduler's jobs at exit")
RUNNING_LOOP = Borrowed(PYTHON, ["_get_running_loop"], cannot="find out quickly whether an event loop runs")
PYTHON_QUEUE = Borrowed(PYTHON, ["_PySimpleQueue"], cannot="let greenlets wait without polling")
THREAD_LOCAL = Borrowed(PYTHON, ["_local"], cannot="be sure that the greenlets of a thread share a connection")
_CANNOT_TELL = "tell a subinterpreter, at whose end the thread of its log can abort the process"
MAIN_INTERPRETER = Borrowed(PYTHON, ["_is_main_interpreter"], cannot=_CANNOT_TELL)
SUBINTERPRETERS = Borrowed(PYTHON, ["get_current", "get_main"], cannot=_CANNOT_TELL)
CHILD_HOOKS = Borrowed(
    PYTHON,
    ["Finalize", "register_after_fork"],
    cannot="finish its pending releases at the end of a child of multiprocessing",
    remedy="release each lock before the child ends",
)

#: The function of `asyncio.events` that returns the running loop or `None`. Each lock calls it, and
#: the public `get_running_loop` raises without a loop, which is slow.
GET_RUNNING_LOOP = "_get_running_loop"


def is_main_interpreter() -> bool:
    """True also if Python does not tell."""
    thread = import_module("_thread")
    # Python 3.12 has got this function in a patch release.
    if sys.version_info >= (3, 13) or hasattr(thread, "_is_main_interpreter"):
        return not MAIN_INTERPRETER.is_usable(thread) or bool(thread._is_main_interpreter())
    try:
        interpreters = import_module("_xxsubinterpreters")
    except ImportError:
        # The module is optional, and a frozen program lacks it.
        return True
    return not SUBINTERPRETERS.is_usable(interpreters) or interpreters.get_current() == interpreters.get_main()


def running_loop() -> object:
    """The running event loop or `None`, by the public function."""
    # If asyncio is not loaded, or another thread is still importing it, no loop runs here.
    get_running_loop = getattr(sys.modules.get("asyncio"), "get_running_loop", None)
    try:
        return None if get_running_loop is None else get_running_loop()
    except RuntimeError:
        return None


def check_running_loop() -> None:
    """Warns if asyncio is loaded completely, and yet has no `GET_RUNNING_LOOP`."""
    events = sys.modules.get("asyncio.events")
    if events is not None and hasattr(sys.modules.get("asyncio"), "get_running_loop"):
        RUNNING_LOOP.is_usable(events)


def thread_pools_have_ended() -> bool:
    """Whether the interpreter exits, and each `ThreadPoolExecutor` refuses new calls."""
    module = sys.modules.get(THREAD_POOL_MODULE)
    return module is not None and POOL_EXIT.is_usable(module) and bool(module._shutdown)


def python_queue() -> Any:
    """A `SimpleQueue` that is written in Python, and so waits by the patched locks; or `None`."""
    return vars(queue)["_PySimpleQueue"]() if PYTHON_QUEUE.is_usable(queue) else None


def real_thread_local(get_original: Callable[[str, str], Any]) -> Any:
    """The class `threading.local` from before gevent's patch. `threading` itself has the patched
    class if it was first imported after that patch."""
    if THREAD_LOCAL.is_usable(sys.modules["_thread"]):
        return get_original("_thread", "_local")
    return get_original("threading", "local")


def call_at_end_of_child(hook: Callable[[], None]) -> None:
    """In a child of `multiprocessing`, which skips `atexit` before Python 3.13, runs `hook` at the
    end. A child that takes no lock gets here too, so only `check_child_hooks` warns."""
    finalize = getattr(sys.modules.get("multiprocessing.util"), "Finalize", None)
    if finalize is not None:
        finalize(None, hook, exitpriority=0)


def call_at_end_of_forked_child(hook: Callable[[], None]) -> None:
    """Like `call_at_end_of_child`, for a fork hook, after which `multiprocessing` clears its finalizers."""
    register = getattr(sys.modules.get("multiprocessing.util"), "register_after_fork", None)
    if register is not None:
        register(hook, call_at_end_of_child)


def is_child() -> bool:
    """Whether `multiprocessing` has started this process."""
    parent_process = getattr(sys.modules.get("multiprocessing"), "parent_process", None)
    return parent_process is not None and parent_process() is not None


def check_child_hooks() -> None:
    """Warns in a child that will not run its hooks."""
    if is_child():
        CHILD_HOOKS.is_usable(sys.modules.get("multiprocessing.util"))
