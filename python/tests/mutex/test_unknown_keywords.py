"""A keyword of another library, or of the constructor, gets an error that names ours."""

import asyncio
import inspect

import pytest

from redismutex import RedisMutex, aio, with_redismutex

URL = "redis://127.0.0.1:1"
METHODS = {
    **dict.fromkeys(("acquire", "acquire_lock", "acquire_all", "try_acquire", "once", "repeat"), ("key",)),
    **dict.fromkeys(("adopt", "lead", "get_or_compute"), ("key", None)),
}
REMEDIES = {
    "timeout": "block_time=.*expiry=",
    "blocking_timeout": "block_time=",
    "expire": "expiry=",
    "expirey": "expiry=",
    **{name: f"{name}= to the constructor" for name in ("renew", "min_hold", "label")},
    "colour": "it takes .*key",
}


@pytest.mark.parametrize("kind", [RedisMutex, aio.RedisMutex])
@pytest.mark.parametrize("name", METHODS)
def test_method_names_our_keyword(kind, name):
    method = getattr(kind(URL), name)
    assert "unknown" not in inspect.signature(method).parameters
    for keyword, remedy in REMEDIES.items():
        with pytest.raises(
            TypeError, match=rf"{name}\(\) got an unexpected keyword argument '{keyword}': .*{remedy}"
        ):
            asyncio.run(method(*METHODS[name], **{keyword: 1}))


def test_constructors_name_our_keyword():
    for make in (lambda: RedisMutex(URL, ttl=1)), (lambda: with_redismutex(URL, "key", ttl=1)):
        with pytest.raises(TypeError, match="'ttl': pass expiry= for the lease"):
            make()
