"""Handlers read more of a log record than its text."""

import pytest

from redismutex import RedisMutex
from support.waiting import PATIENT


@pytest.mark.parametrize(
    ("name", "shown"),
    [("100%r", '"100%r"'), ("a\n", r'"a\n"'), (b"\xff\x81", r'"\xff\x81"'), ("k" * 9999, 'k"… (9999 bytes)')],
    ids=["percent", "control", "binary", "long"],
)
def test_record_has_a_template_and_plain_arguments(quiet_server, caplog, name, shown):
    guard = RedisMutex(quiet_server.url, **PATIENT).acquire(name)
    quiet_server.client().delete(name)
    with pytest.raises(ZeroDivisionError), guard:
        raise ZeroDivisionError
    loss, release = caplog.records
    assert shown in loss.getMessage()
    assert {type(argument) for argument in loss.args} == {str}
    assert "the lock could not be released after an error" in release.msg
