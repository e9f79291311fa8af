"""Delivers a Celery task to a young server, in a greenlet."""

import sys
from unittest import mock

import gevent
from celery.exceptions import Ignore

from support.celery_calls import based, body, deliver

task = based(sys.argv[1], "key", body, time_limit=1)
with mock.patch.object(task, "apply_async") as send:
    assert gevent.spawn(deliver, task, "id").get() is Ignore
print("requeued", send.call_count)
