"""The cells that fail by design."""

import re
from typing import NamedTuple

from .clients import WAITERS


class Excuse(NamedTuple):
    """`rows` is a pattern for the end of a name. `columns` and `verdicts` match whole names."""

    reason: str
    rows: str
    columns: str
    verdicts: str = ".*"


EXCUSES = [
    Excuse(
        "A healthy connection does not follow a name: stop the old server.",
        rows="address/name_moves_and_old_server_works",
        columns="(?!kept).*",
    ),
    Excuse(
        "A waiter asks once in each lease of the holder.",
        rows="address/primary_dies:frozen",
        columns="|".join(WAITERS),
        verdicts="STUCK",
    ),
    Excuse(
        "NOPERM is a permanent error.",
        rows="address/acl_too_narrow_for_a_while",
        columns=".*repeat",
    ),
    Excuse(
        "A fallback lasts until the client reconnects.",
        rows="address/acl_too_narrow_for_a_while",
        columns="record",
    ),
    Excuse(
        "Sentinels with an older epoch are ignored for 30 s: use --patience 45.",
        rows="sentinel/rebuilt_elsewhere:silent",
        columns="(?!level).*",
    ),
    Excuse(
        "redis-py's client has forgotten the name too.",
        rows=r"cluster3?/rebuilt_elsewhere:\w+",
        columns="idle-conn|busy-conn|idle-Lock|Lock",
    ),
    Excuse(
        "One call learns of the change.",
        rows="address/(primary_is_demoted|old_primary_lacks_replicas)",
        columns="idle-try|idle-Lock",
        verdicts="FIRST-CALL",
    ),
]


def is_excused(row, column, verdict):
    # redis-py's own lock is only there for comparison.
    return column.startswith("peer") or any(
        re.search(f"({it.rows})$", row) and re.fullmatch(it.columns, column) and re.fullmatch(it.verdicts, verdict)
        for it in EXCUSES
    )
