"""The table of recovery: once a deployment is healthy again, an old client does as well as a new one.

A row is one event on one deployment of real servers. Its columns are long-lived clients, each with
its own connections and key. The row starts them, plays its event, waits until a new client can lock,
and then judges each old client:

    busy, holding, waiting   it works again within --patience seconds
    idle                     its first call works, made 2 s after the deployment is healthy

These columns are about the whole row:

    record     a busy client writes its grant record at today's primary, so no fallback is left
    woken      a release wakes a waiter by message (not on a quorum, which polls)
    level      open files, threads and requests are back near their earlier level
    kept       no holder has lost its lock, where the event allows that
    foreign    no client has locked at a server of another deployment
    optional   during the fault, no optional call runs beside a holder
    files      during the fault, the open files do not grow

A verdict in capitals fails. One in lower case is excused in excuses.py, or is of a column peer-*,
which is redis-py's own lock. To add a row, write one function in events.py.

From 2 s after a new client can lock, each old one must work within 10 s by default. Those that back
off get more time.
"""
