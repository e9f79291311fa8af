"""Asks a credential provider on its client's event loop, or on gevent's hub.

A provider may keep sockets there, and redis-entraid starts the client's own token refresh wherever
it is first asked. But a renewal must be able to log in while that place, its *home*, is blocked.
"""

from __future__ import annotations

import os
from abc import ABC, abstractmethod
from typing import Callable, Optional, Union

from .._log import now
from .._runtime.threads import real_threads
from .._types import Login

#: The longest time for one fetch at home.
LONGEST_SECONDS = 60.0
# A home counts as blocked once it has left so many checks of one fetch unanswered. They add up,
# because a fetch needs many turns of the loop, and so many short blocks delay it like a long one.
_CHECKS_UNTIL_BLOCKED = 10
_CHECK_SECONDS = 0.05


class Unanswered(Exception):
    """The home has ended a fetch, as `asyncio.run` does with all tasks when it returns."""


class Fetch:
    """One request for a login, which a thread hands to the home."""

    def __init__(self) -> None:
        self.outcome: Union[Login, BaseException, None] = None
        self._is_withdrawn = False
        self._process = os.getpid()
        # Held until there is an outcome. Unlike a notification, a release cannot come too early.
        self._pending = real_threads().allocate_lock()
        self._pending.acquire()

    def finish(self, outcome: Union[Login, BaseException]) -> None:
        """The home calls this at most once."""
        self.outcome = outcome
        self._pending.release()

    def wait(self, seconds: float) -> None:
        self._pending.acquire(timeout=seconds)

    def withdraw(self) -> None:
        self._is_withdrawn = True

    def is_wanted(self) -> bool:
        """A home that was blocked makes up for no old fetch, and a forked child for none of its parent."""
        return not self._is_withdrawn and self._process == os.getpid()


class _Probe:
    """A callback that shows whether the home runs callbacks."""

    has_run = False

    def __call__(self) -> None:
        self.has_run = True


class ProviderHome(ABC):
    """The callback of one native mutex. The core calls it on short-lived threads, which may overlap.

    The garbage collector cannot see through that mutex, so a subclass refers to its home weakly.
    """

    def __init__(self) -> None:
        self._has_given_login = False
        # The probe that last found the home blocked. Until it runs, no fetch needs to wait again.
        self._overdue: Optional[_Probe] = None

    @abstractmethod
    def _post(self, function: Callable[[], None]) -> None:
        """Has `function` called at home, unless that is gone."""

    @abstractmethod
    def _is_gone(self) -> bool:
        """Whether the home will never run again."""

    @abstractmethod
    def _begin(self, fetch: Fetch) -> None:
        """Runs at home. Begins to ask the provider, for at most `LONGEST_SECONDS`."""

    @abstractmethod
    def _ask_on_this_thread(self) -> Login:
        """Raises `NotImplementedError` if the provider has no blocking method."""

    def __call__(self) -> Login:
        # Before the first login no lock depends on a fetch, so it waits for a home that is blocked.
        may_leave_home = self._has_given_login
        if may_leave_home and (overdue := self._overdue) is not None and not overdue.has_run:
            login = self._blocking_login()
            if login is not None:
                return login
            may_leave_home = False
        fetch = Fetch()
        try:
            self._post(lambda: self._begin(fetch) if fetch.is_wanted() else None)
            login = self._wait_for(fetch, may_leave_home)
        finally:
            fetch.withdraw()
        self._has_given_login = True
        return login

    def _wait_for(self, fetch: Fetch, may_leave_home: bool) -> Login:
        until = now() + LONGEST_SECONDS
        probe: Optional[_Probe] = None
        missed_checks = 0
        while (outcome := fetch.outcome) is None:
            if self._is_gone():
                return self._login_after(fetch.outcome or Unanswered("its event loop is closed"))
            if now() >= until:
                raise TimeoutError(f"no answer from it or its event loop in {LONGEST_SECONDS:.0f} s")
            if probe is None or probe.has_run:
                probe = _Probe()
                self._post(probe)
            else:
                missed_checks += 1
            if may_leave_home and missed_checks >= _CHECKS_UNTIL_BLOCKED:
                self._overdue = probe
                if (login := self._blocking_login()) is not None:
                    return login
                # The block may end in time. It may even be the provider's own async method.
                may_leave_home = False
            fetch.wait(_CHECK_SECONDS)
        return self._login_after(outcome)

    def _login_after(self, outcome: Union[Login, BaseException]) -> Login:
        if not isinstance(outcome, BaseException):
            return outcome
        may_cost_lock = isinstance(outcome, Unanswered) and self._has_given_login
        if (may_cost_lock or self._is_wrong_home(outcome)) and (login := self._blocking_login()) is not None:
            return login
        raise outcome

    def _is_wrong_home(self, error: BaseException) -> bool:
        """Whether the provider's `error` may mean that it cannot be used at this home."""
        return False

    def _blocking_login(self) -> Optional[Login]:
        try:
            return self._ask_on_this_thread()
        except NotImplementedError:
            return None
