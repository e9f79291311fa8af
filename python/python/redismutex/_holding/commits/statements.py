"""Tells from the text of an SQL statement what it does. Only what is known to read is no write."""

from __future__ import annotations

import re
from functools import lru_cache
from typing import NamedTuple


class Effect(NamedTuple):
    #: It reads rows without locking them.
    reads: bool = False
    locks_rows: bool = False
    writes: bool = False
    #: Its write overwrites rows, as `UPDATE` does.
    updates: bool = False


NO_EFFECT = Effect()
WRITE = Effect(writes=True)
#: For a statement whose text says nothing, such as the call of a procedure.
UNKNOWN = Effect(reads=True, writes=True)

_LONGEST_CACHED_CHARACTERS = 8192


def _words(text: str) -> frozenset[str]:
    return frozenset(text.split())


_QUERY_VERBS = _words("SELECT WITH VALUES TABLE EXPLAIN DECLARE")
_HARMLESS_VERBS = _words(
    "BEGIN START COMMIT END ROLLBACK SAVEPOINT RELEASE PREPARE DEALLOCATE XA SET RESET SHOW DESCRIBE USE PRAGMA "
    "FETCH MOVE CLOSE LOCK LISTEN UNLISTEN NOTIFY"
)
_UPDATING_VERBS = _words("UPDATE MERGE REPLACE UPSERT")
# The words that a bracket may follow in a query that only reads: keywords, types and functions.
_HARMLESS_CALLS = _words(
    """
    AGAINST ALL AND ANY ARRAY AS BETWEEN BY CASE CAST CUBE DISTINCT ELSE ESCAPE EXCEPT EXISTS EXPLAIN FILTER FIRST
    FOR FROM GROUP GROUPING HAVING ILIKE IN INDEX INTERSECT INTERVAL IS JOIN LATERAL LIKE LIMIT MATCH MATERIALIZED
    NEXT NOT OFFSET ON OPERATOR OR OVER REGEXP ROLLUP ROW SELECT SETS SOME THEN TO TOP UNION USING VALUES WHEN WHERE
    WITH ZONE

    BIT CHAR CHARACTER DATE DATETIME DECIMAL FLOAT NUMERIC NVARCHAR TIME TIMESTAMP TIMESTAMPTZ VARCHAR VARYING

    AVG BOOL_AND BOOL_OR COUNT CUME_DIST DENSE_RANK EVERY FIRST_VALUE GROUP_CONCAT LAG LAST_VALUE LEAD MAX MIN
    NTH_VALUE NTILE PERCENTILE_CONT PERCENTILE_DISC PERCENT_RANK RANK ROW_NUMBER STDDEV STDDEV_POP STDDEV_SAMP
    STRING_AGG SUM VARIANCE VAR_POP VAR_SAMP

    COALESCE CONVERT GREATEST IF IFNULL IIF ISNULL LEAST NULLIF NVL

    ABS CEIL CEILING COS EXP FLOOR LN LOG MOD POW POWER RADIANS RAND RANDOM ROUND SIGN SIN SQRT TRUNC

    BTRIM CHAR_LENGTH CONCAT CONCAT_WS DECODE ENCODE FORMAT INSTR LEFT LENGTH LOWER LPAD LTRIM MD5 POSITION
    REGEXP_LIKE REGEXP_MATCH REGEXP_REPLACE REPLACE REVERSE RIGHT RPAD RTRIM SIMILARITY SPLIT_PART STRING_TO_ARRAY
    STRPOS SUBSTR SUBSTRING TRIM UNACCENT UPPER

    AGE CLOCK_TIMESTAMP CONVERT_TZ CURRENT_TIMESTAMP DATERANGE DATE_ADD DATE_FORMAT DATE_PART DATE_SUB DATE_TRUNC
    EXTRACT MAKE_INTERVAL NOW STATEMENT_TIMESTAMP STRFTIME TIMEZONE TO_CHAR TO_DATE TO_TIMESTAMP TSRANGE TSTZRANGE

    CARDINALITY GENERATE_SERIES PHRASETO_TSQUERY PLAINTO_TSQUERY ROW_TO_JSON SETWEIGHT TO_JSON TO_JSONB TO_TSQUERY
    TO_TSVECTOR TS_HEADLINE TS_RANK UNNEST WEBSEARCH_TO_TSQUERY

    CURRENT_DATABASE CURRENT_SCHEMA CURRENT_SETTING CURRVAL GEN_RANDOM_UUID HASHTEXT HASHTEXTEXTENDED NEXTVAL
    SET_CONFIG VERSION
    """
)
# Families of built-in functions. `ST_` is PostGIS's, and `DJANGO_` is Django's for SQLite.
_HARMLESS_PREFIXES = ("ARRAY_", "JSON_", "JSONB_", "PG_", "ST_", "DJANGO_")

_COMMENT_OR_QUOTED = re.compile(r"""(--[^\n]*|/\*.*?\*/)|'[^']*'|"[^"]*"|`[^`]*`""", re.DOTALL)
_WORD = re.compile(r"\w+")
_ROW_LOCK = re.compile(r"\bFOR\s+(?:NO\s+KEY\s+)?UPDATE\b")
_WRITING_WORD = re.compile(r"\b(?:INSERT|UPDATE|DELETE|MERGE|INTO)\b")
_UPDATE = re.compile(r"\bUPDATE\b")
_SOURCE = re.compile(r"\b(?:FROM|TABLE)\b")
# The name of an alias or of a `WITH` query may precede its columns, and is then no call.
_CALL = re.compile(r"\b(?:AS|WITH|RECURSIVE)\s+\w+\s*\(|\b(\w+)\s*\(")


def effect_of(sql: str) -> Effect:
    return _cached_effect(sql) if len(sql) <= _LONGEST_CACHED_CHARACTERS else _effect(sql)


def _effect(sql: str) -> Effect:
    # A quoted text or name becomes an unknown name.
    bare = _COMMENT_OR_QUOTED.sub(lambda found: " " if found[1] else " _ ", sql).upper()
    effects = map(_effect_of_statement, bare.split(";"))
    return Effect(*map(any, zip(*effects)))


_cached_effect = lru_cache(maxsize=256)(_effect)


def _effect_of_statement(statement: str) -> Effect:
    verb = _WORD.search(statement)
    if verb is None or verb[0] in _HARMLESS_VERBS:
        return NO_EFFECT
    statement, row_locks = _ROW_LOCK.subn("", statement)
    updates = verb[0] in _UPDATING_VERBS or _UPDATE.search(statement) is not None
    if verb[0] not in _QUERY_VERBS:
        return Effect(writes=True, updates=updates)
    calls_unknown = not all(map(_is_harmless, _CALL.findall(statement)))
    return Effect(
        reads=not row_locks and (calls_unknown or _SOURCE.search(statement) is not None),
        locks_rows=row_locks > 0,
        writes=calls_unknown or _WRITING_WORD.search(statement) is not None,
        updates=updates,
    )


def _is_harmless(call: str) -> bool:
    return not call or call in _HARMLESS_CALLS or call.startswith(_HARMLESS_PREFIXES)
