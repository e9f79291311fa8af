"""The table of tokens: each kind of client keeps its locks while a service lets its logins expire.

`service` imitates the services, `clouds` has the stubs that the SDKs ask for tokens, `clients`
starts the user's programs, and `scene` plays and judges one row.

A holder, a waiter and a leader log in over TLS with tokens that last seconds, from Python and the
command line, on one server and on a cluster. The server closes a connection at a fixed age, closes
it at its token's expiry, leaves it open, or deletes its user.
"""
