"""The table of settings: no setting of a server switches safety off in silence.

A cell is one of the `rows`, on one of the `deployments`, with one server program. It asks:

1. Does a free lock work where redis-py's does?
2. After an empty restart under a frozen holder, are an old client and a new one refused until the
   holder's lease ends?
3. If not, do both the log and `doctor` say that there can be two holders?

`runner` plays a cell, and `judge` gives the verdict. `test_server_settings.py` runs a sample, and
`slow/settings_table.py` all cells.
"""
