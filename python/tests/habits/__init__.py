"""The table of habits: however a lock is plausibly written, its work is protected or its author is
told, and correct programs stay quiet.

Each cell is a small program, inside whose `work()` a rival tries to take the same lock. `table`
lists the cells, `runner` runs one, and `judge` gives the verdict. `test_habits.py` runs a sample,
and `slow/habit_table.py` all of them.
"""
