"""The cells in which no lock works, each with its reason and the words of its error."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Callable

from server_settings.columns import ACKNOWLEDGED
from server_settings.table import Cell


@dataclass(frozen=True)
class Limit:
    reason: str
    applies: Callable[[Cell], bool]
    #: A regular expression for the error.
    error: str
    #: The reason holds only if redis-py's lock fails too.
    stops_redis_py: bool = False

    def explains(self, outcome):
        if self.stops_redis_py and not outcome.redis_py_error:
            return False
        return re.search(self.error, outcome.own_error) is not None


def is_acknowledged(cell):
    return cell.deployment.protection == ACKNOWLEDGED


def lacks_release(cell):
    """Without scripts, a release needs the DELEX of Redis 8.4 or the DELIFEQ of Valkey 9."""
    lacks_scripts = cell.row.name in ("acl -@scripting", "renamed EVAL EVALSHA SCRIPT")
    return lacks_scripts and cell.program.version < ((9, 0) if "valkey" in cell.program.name else (8, 4))


LIMITS = [
    Limit(
        "the full scripts need TIME, and the simpler ones are sent by EVAL",
        lambda cell: cell.row.name == "acl for redis-py without EVAL",
        r"^MutexConfigError: .*scripts may not call TIME",
    ),
    Limit(
        "no command compares a lock's token and deletes its key in one step",
        lacks_release,
        r"(?i)^MutexConfigError: .*'eval'",
        stops_redis_py=True,
    ),
    Limit(
        "acknowledged_by needs INFO, to tell that the server is still the primary",
        lambda cell: is_acknowledged(cell) and cell.row.lacks_info,
        r"(?i)^MutexConfigError: .*acknowledged_by needs .*'(info|wait)'",
    ),
    Limit(
        "acknowledged_by needs WAIT, to ask the replicas",
        lambda cell: is_acknowledged(cell) and cell.row.name == "acl -@connection",
        r"(?i)^MutexConfigError: .*acknowledged_by needs .*'wait'",
    ),
    Limit(
        "acknowledged_by needs WAIT, which no ACL can bring back, so the error offers a way out",
        lambda cell: is_acknowledged(cell) and cell.row.name == "renamed WAIT",
        r"(?i)^MutexConfigError: .*acknowledged_by needs .*'wait'.*remove acknowledged_by",
    ),
]


def limits_of(cell):
    return [limit for limit in LIMITS if limit.applies(cell)]
