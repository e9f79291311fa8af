"""Owner tokens look like those of 1.0.0, and differ between a parent and its forked child."""

import uuid

from redismutex import RedisMutex
from support.host import unix_only
from support.processes import run_script


def test_token_is_a_version_4_uuid(server):
    token = RedisMutex(server.url).generate_unique_id()
    assert (str(uuid.UUID(token)), uuid.UUID(token).version) == (token, 4)


@unix_only
def test_forked_child_does_not_repeat_a_token_of_its_parent():
    script = """
import os
from redismutex._core import new_token
new_token()
child = os.fork()
os.write(1, f"{new_token()}\\n".encode())
os.waitpid(child, 0) if child else os._exit(0)
"""
    assert len(set(run_script(script).stdout.split())) == 2
