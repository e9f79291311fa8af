"""The table of services: each row of docs/operations/production.md keeps its promise.

No real service is used. `facts` has a record of each, which `imitation` builds from real servers
behind a relay: `front` moves its connections, and `dialect` rewrites their messages. `page` reads
the rows, and `trial` tries one. `slow/settings_table.py` tries them all.

Valkey 9.1 runs behind a relay that follows the record. The relay refuses commands, hides fields of
`INFO`, also from scripts, and may keep connections open through a failover. Leases and outages are
a third of the real ones, and the outage after a crash lasts at most a third of the lease.

A test in the gate demands a record for each row, and a row for each record.

A trial has these steps:

- First lock: The page's command runs its job, and so do a semaphore and `once`, unless the row
  promises only locks.
- Eviction: `doctor` warns of a default policy that evicts. So does the log, if `INFO` shows the
  policy and the URL has no `grant_at_once`.
- `doctor`: It sees no obstacle, and the lines that the row names say `ok`. If the row promises one
  holder, it demands no remedy, except for the `grant_at_once` of the durable set. A hint to allow
  `INFO` admits that a provider may not offer it.
- Advice: Each URL that `doctor` prints as a cure grants a lock. Where `acknowledged_by` cannot work,
  the error offers to remove it.
- Crash: A holder is frozen. A replica that lacks its lock takes over, or the service comes back
  empty. Until the lease ends, no new client gets the lock. A row with best effort may give two
  holders, if the log and `doctor` have warned and `doctor` has promised no wait.
- Maintenance: A holder that renews keeps its lock, unless the row says that jobs end.

A second trial freezes the replicas of each service that is no real cluster, under the basic set:

- If `INFO` lists no usable replica, locks go on, with no new connection, key or line in the log.
- Otherwise the client asks the address. Locks stop if two replicas are silent, and resume with
  them. When the address then moves, the client leaves the old primary, which still runs.
"""
