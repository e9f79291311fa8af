"""What the servers, the clients and the judge of a row agree on."""

import itertools

import redismutex

PORT = 3400
USER = "app"
PASSWORD = "secret"
# One hash tag for each of three shards. The clients' keys are on the first.
TAGS = ("{b}", "{c}", "{a}")
# The expiry of the judge's own locks, which outlasts any row.
WHOLE_ROW_SECONDS = 600

_retentions = itertools.count(600)


def key_of(column):
    return f"{TAGS[0]}{column}"


def unshared(lease):
    """Mutexes with equal settings share their connections, so each gets its own retention."""
    return {"longest_lease": lease, "fence_retention": next(_retentions)}


def new_mutex(target, lease, kind=redismutex.RedisMutex, **settings):
    """`target` is a client of redis-py, or a list of URLs."""
    if isinstance(target, list) and len(target) == 1:
        target = target[0]
    return kind(target, **unshared(lease), **settings)
