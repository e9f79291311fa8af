"""Tells from the text of an SQL statement whether it writes."""

from __future__ import annotations

import re

# Spaces, brackets and comments may precede the verb.
_VERB = re.compile(r"(?:[\s(]|--[^\n]*\n|/\*(?:[^*]|\*(?!/))*\*/)*([a-zA-Z]+)")
# A procedure may write, so its call counts.
_WRITING_VERBS = frozenset(
    {
        "INSERT",
        "UPDATE",
        "DELETE",
        "MERGE",
        "REPLACE",
        "UPSERT",
        "TRUNCATE",
        "COPY",
        "CALL",
        "EXEC",
        "EXECUTE",
        "DO",
    }
)
_INNER_WRITE = re.compile(r"\b(?:INSERT|UPDATE|DELETE|MERGE)\b", re.IGNORECASE)


def is_write(sql: str) -> bool:
    """A `SELECT` of a function that writes looks like any other."""
    found = _VERB.match(sql)
    if found is None:
        return False
    verb = found[1].upper()
    if verb == "WITH":
        return _INNER_WRITE.search(sql) is not None
    return verb in _WRITING_VERBS


def locks_rows(sql: str) -> bool:
    return " FOR UPDATE" in sql or " FOR NO KEY UPDATE" in sql
