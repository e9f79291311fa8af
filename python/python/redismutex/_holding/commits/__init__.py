"""Keeps a released lock until the end of each database transaction that has written under it.

The next holder would otherwise read the rows as they were before. While the process holds a lock,
the modules for Django and SQLAlchemy report each statement to `logs.py`. A held lock has a `Watch`,
which asks there at the release for such transactions. If there are any, the release only shortens
the lease, as with `min_hold`, and leaves a `DeferredRelease`. That frees the key by its token when
they have ended. The server frees it if they take too long, so a lock and a row lock cannot wait for
each other for ever.

Nothing here may fail a lock or a query, or import a framework that the program has not imported.
"""
