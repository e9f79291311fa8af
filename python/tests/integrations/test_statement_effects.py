"""What the text of an SQL statement tells a lock that may have to wait for its commit."""

import pytest

from redismutex._holding.commits.statements import effect_of

EFFECTS = {
    "": "",
    "SELECT 1": "",
    "SET LOCAL lock_timeout = '5s'; SAVEPOINT s": "",
    "SELECT pg_advisory_xact_lock(hashtextextended(%s, 0)), set_config('a', 'b', true)": "",
    "(SELECT a FROM t) UNION (SELECT a FROM u)": "reads",
    'SELECT COUNT(*), "update", CAST(a AS NUMERIC(9, 2)) FROM t WHERE (a IN (%(a)s) OR NOT (b)) LIMIT 1': "reads",
    "SELECT a FROM t WHERE b = 'it''s; DELETE f(' -- or UPDATE": "reads",
    "SELECT rank() OVER (ORDER BY lower(a)) FROM t JOIN unnest($1) AS u(b) USING (b)": "reads",
    "WITH RECURSIVE r(n) AS (SELECT n FROM t) SELECT jsonb_agg(n) FROM r": "reads",
    "EXPLAIN (ANALYZE) SELECT a FROM t": "reads",
    "SELECT a FROM t\nfor update": "locks_rows",
    "WITH j AS (SELECT a FROM t FOR NO KEY UPDATE) SELECT a FROM j": "locks_rows",
    "SELECT deposit(1)": "reads writes",
    "SELECT * FROM bank.deposit (1)": "reads writes",
    'SELECT "Deposit"(id) FROM t': "reads writes",
    "SELECT a INTO copy FROM t": "reads writes",
    "WITH d AS (DELETE FROM t RETURNING a) SELECT a FROM d": "reads writes",
    "INSERT INTO t VALUES ('UPDATE')": "writes",
    "CALL deposit(1)": "writes",
    "REFRESH MATERIALIZED VIEW v": "writes",
    "CREATE TABLE t (a int)": "writes",
    "/* it's */ update t SET a = 1": "writes updates",
    "SET LOCAL a = 'b'; UPDATE t SET a = 1": "writes updates",
    "INSERT INTO t VALUES (1) ON CONFLICT (a) DO UPDATE SET b = 2": "writes updates",
    "EXPLAIN ANALYZE UPDATE t SET a = 1": "writes updates",
}


@pytest.mark.parametrize("padding", [0, 10_000], ids=["cached", "long"])
def test_only_what_is_known_to_read_is_no_write(padding):
    for sql, expected in EFFECTS.items():
        effect = effect_of(sql + " " * padding)
        assert " ".join(name for name, is_set in effect._asdict().items() if is_set) == expected, sql
