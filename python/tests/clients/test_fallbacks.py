"""The client transport falls back only after a refusal, logs that once, and echoes no secret."""

from __future__ import annotations

import logging

import pytest
import redis

from redismutex import MutexError, RedisMutex
from support.waiting import PATIENT


def failing(server, error, times):
    """A client whose first scripts end in `error`."""
    errors = [error] * times

    class Failing(redis.StrictRedis):
        def parse_response(self, connection, command, **options):
            reply = super().parse_response(connection, command, **options)
            if command in ("EVAL", "EVALSHA") and errors:
                raise errors.pop()
            return reply

    return Failing(host="127.0.0.1", port=server.port, db=1)


@pytest.mark.parametrize(
    "error", [redis.exceptions.InvalidResponse("Protocol Error"), redis.exceptions.ClusterError("TTL exhausted.")]
)
def test_fault_of_the_client_does_not_cost_the_scripts(server, key, error):
    with RedisMutex(failing(server, error, 2), **PATIENT).acquire(key) as guard:
        assert guard.fence is not None


@pytest.mark.parametrize(
    "error",
    [
        redis.exceptions.InvalidResponse("Protocol Error: b'S3cret'"),
        redis.ResponseError("Command # 1 (SET key S3cret PX 7000) of pipeline caused error: WRONGTYPE no string"),
    ],
)
def test_error_of_the_client_is_not_echoed_with_its_data(server, key, error):
    with pytest.raises(MutexError) as caught:
        RedisMutex(failing(server, error, 9), block_time=0).holder(key)
    assert "S3cret" not in str(caught.value)


@pytest.mark.parametrize("text", ["host:6380,password=S3cret,ssl=True", "S3cret", "<redis://h?auth=S3cret>"])
def test_text_that_is_no_url_is_not_echoed(text):
    with pytest.raises((TypeError, ValueError), match="redis://") as caught:
        RedisMutex(text)
    assert "S3cret" not in str(caught.value)


def test_weaker_guarantees_are_logged_once(own_server, key, caplog):
    server = own_server()
    server.client().execute_command("ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all", "-@scripting")
    client = server.client(username="app", password="secret", single_connection_client=True)
    with caplog.at_level(logging.INFO, "redismutex"):
        for _ in range(3):
            RedisMutex(client, **PATIENT).acquire(key).release()
    assert caplog.text.count("locks go through the client") == 1
    assert caplog.text.count("get no fence") == 1


class AwaitedProvider(redis.CredentialProvider):
    async def get_credentials_async(self):
        return "default", "any"


@pytest.mark.parametrize(
    ("settings", "remedy"),
    [
        ({"redis_connect_func": lambda connection: connection.on_connect()}, "credential_provider"),
        ({"credential_provider": AwaitedProvider()}, "get_credentials"),
    ],
)
def test_warning_about_a_login_names_a_remedy_that_can_log_in(server, caplog, settings, remedy):
    assert RedisMutex(server.client(**settings)).transport == "client"
    assert remedy in caplog.text.partition("For that protection")[2] and "URL" not in caplog.text
