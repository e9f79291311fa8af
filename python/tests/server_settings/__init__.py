"""The table of settings: no setting of a server switches safety off in silence.

A cell is one of the `rows`, on one of the `columns`, with one server program. It asks:

1. Does a free lock work where redis-py's does?
2. After an empty restart under a frozen holder, are an old client and a new one refused until the
   holder's lease ends?
3. If not, do both the log and `doctor` say that there can be two holders?

`runner` plays a cell, and `judge` gives the verdict. `test_server_settings.py` runs a sample, and
`slow/settings_table.py` all cells.

The URLs are the production URLs for one server, a primary with a replica, Sentinel, a cluster and a
quorum, with leases of 4 to 6 s. Rows that can make a difference there also meet the URLs without
`acknowledged_by`, and `redis://` at a cluster of one shard.

Each cell takes a free lock with redis-py and with redismutex. Then it freezes a holder, and
restarts the primary or all voters empty, without a failover. A client that knew the old server
tries and waits for the lock until it gets it. A second restart does the same with a new client.

A slow restart would give one holder too. So a cell is safe only if a pause refused the client in
the last 1.5 s of the lease, when the replica, the Sentinel and the cluster were ready again. If a
busy machine prevents that, the cell is played with twice and then five times the lease, and fails
after that. No other verdict leads to a repetition. With `cluster-allow-reads-when-down yes`, each
client must also have asked in the 2 s for which a restarted node is down.
"""
