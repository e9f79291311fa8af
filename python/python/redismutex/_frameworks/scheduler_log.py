"""Logs why a scheduler runs no jobs, once for each kind of fault, although it retries all the time."""

from __future__ import annotations

from .._log import logger


class SchedulerLog:
    """The election's thread and the scheduler's both call it. Each change of a container is atomic."""

    def __init__(self, key: str) -> None:
        self._key = key
        #: The kinds of error that were logged, by the `id` of the failing mutex or job store.
        self._faults: dict[int, set[type]] = {}

    def is_failing(self, source: object) -> bool:
        return id(source) in self._faults

    def failed(self, source: object, error: Exception) -> None:
        is_known = any(type(error) in kinds for kinds in self._faults.copy().values())
        self._faults.setdefault(id(source), set()).add(type(error))
        if not is_known:
            logger.warning("the jobs of %r might not be running in any process; retrying: %s", self._key, error)

    def worked(self, source: object) -> None:
        if self._faults.pop(id(source), None) is not None and not self._faults:
            logger.warning("the jobs of %r can run again", self._key)

    def forget(self, source: object) -> None:
        self._faults.pop(id(source), None)
