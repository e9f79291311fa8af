"""The user's programs. Each takes the lock of its role, adds the role to the file `entries`, and
works until the file `stop` exists."""

from __future__ import annotations

import sys

from support.documents import example
from support.processes import read_program
from support.waiting import SHORT_LEASE

PAGE = "operations/tokens.md"
QUERY = f"expiry={SHORT_LEASE}&longest_lease={SHORT_LEASE}&after_restart=always_pause"
WAIT_SECONDS = 120

ASYNCIO_CLIENTS = ["asyncio", "async-only provider"]
FRAMEWORKS = ["patched under gevent", "celery", "django"]
COMMAND_LINES = ["--password-command", "--password-file"]
CLIENTS = ["blocking", "gevent", *ASYNCIO_CLIENTS, *FRAMEWORKS, *COMMAND_LINES]
#: The control: this client never renews its token, so the scene must find a lost lock.
STALE_CLIENT = "stale token"


def roles_of(client):
    return ["holder", "waiter"] if client in FRAMEWORKS else ["holder", "waiter", "leader"]


def commands(client, service, recipe):
    if client in COMMAND_LINES:
        return [command_line(client, service, role) for role in roles_of(client)]
    provider = example(PAGE, recipe) if recipe else ""
    arguments = [client, provider, client_example(client, service), str(WAIT_SECONDS), *roles_of(client)]
    return [[sys.executable, "-c", read_program("token_client"), *arguments]]


def client_example(client, service):
    """The manual's code that makes `client` and `mutex`, with this service and a short lease."""
    text = example(PAGE, "asyncio" if client in ASYNCIO_CLIENTS else "Blocking code and gevent")
    text = text.replace("30", str(SHORT_LEASE))
    text = text.replace('"redis.example.com", port=6379', f'"127.0.0.1", port={service.nodes[0].tls_port}')
    return text.replace(".Redis(", ".RedisCluster(") if service.is_cluster else text


def command_line(option, service, role):
    user, _ = service.login()
    scheme = "rediss+cluster" if service.is_cluster else "rediss"
    address = f"127.0.0.1:{service.nodes[0].tls_port}?{QUERY}"
    if option == "--password-file":
        login = ["--url", f"{scheme}://{user}@{address}", option, "token"]
    elif user.startswith("v-"):
        login = ["--url", f"{scheme}://{address}", option, "cat login"]
    else:
        login = ["--url", f"{scheme}://{user}@{address}", option, "cat token"]
    verb = ["lead"] if role == "leader" else ["run", "--wait", str(WAIT_SECONDS)]
    # The scene looks for the token in what `env` prints.
    job = f"env; echo {role} >>entries; until [ -e stop ]; do sleep 0.5; done"
    return ["redismutex", *verb, *login, role, "--", "sh", "-c", job]
