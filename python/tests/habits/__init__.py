"""The table of habits: however a lock is plausibly written, its work is protected or its author is
told, and correct programs stay quiet.

Each cell is a small program, inside whose `work()` a rival tries to take the same lock. `table`
lists the cells, `runner` runs one, and `judge` gives the verdict. `test_habits.py` runs a sample,
and `slow/habit_table.py` all of them.

Correct programs run plainly, with `-W error` and under pytest. A cell is wrong if it is broken, or
if it is silent or noisy without a limit.

| verdict | meaning |
|---|---|
| `PROTECTED` | The rival did not get the lock. |
| `TOLD` | An exception, a warning or a log line names the remedy. |
| `STOPPED` | The work never began, but the error names no remedy. |
| `SILENT` | The rival got the lock, and nothing names the remedy. |
| `QUIET` | A correct program printed nothing. |
| `NOISY` | A correct program printed something. |
| `BROKEN` | The program or its rival did not run as intended. |

The gate fails if an interface of `python/tests/contract` has no entry in `habits/table.py`. It also
fails if a Python example of the manual logs on `redismutex.dropped`. A test that runs an example
gets that check from the fixture `no_dropped_guard`.
"""
