"""Checks that each kind of cache keeps the locks and results of two tenants apart."""

# Each function is called only in the round of the loop that defines it.
# ruff: noqa: B023

from __main__ import (
    KEY,
    LONG_LEASE,
    PATIENT,
    acache_lock,
    cache_client,
    cache_lock,
    cache_single_flight,
    echo,
    enter,
    serve,
    with_cache_lock,
    with_redismutex,
)

for using in ("default", "other", "shards", "subclass", "lazy"):
    stored = cache_single_flight(lambda *_: KEY + using, using=using, ttl=LONG_LEASE)(echo)

    def result(tenant, value, invalidates=False):
        async def view():
            if invalidates:
                await stored.invalidate()
            return await stored(value)

        return serve(tenant, view)

    assert [result("a", 1), result("b", 2), result("b", 3, True), result("a", 4)] == [1, 2, 3, 1], using

    async def name():
        async with acache_lock(KEY, using=using, **PATIENT) as guard:
            return guard.key

    assert serve("a", name) == ("a::1:" if using == "lazy" else "a:") + KEY
    skip = {"expiry": LONG_LEASE, "blocking": False, "on_busy": "skip"}
    decorators = [with_cache_lock(KEY, using=using, **skip), with_cache_lock(keys=[KEY], using=using, **skip)]
    if using == "shards":
        decorators.append(with_redismutex(cache_client(using), KEY, **skip))
    enter("a")
    with cache_lock(KEY, using=using, **PATIENT):
        for decorator in decorators:
            assert [serve(tenant, decorator(echo)) for tenant in "ab"] == [None, True]
    enter("public")
