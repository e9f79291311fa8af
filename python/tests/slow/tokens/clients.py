"""The user's programs. Each takes the lock of its role, adds the role to the file `entries`, and
works until the file `stop` exists."""

from __future__ import annotations

import re
import sys

from support.documents import example
from support.host import ROOT
from support.processes import read_program
from support.waiting import SHORT_LEASE

PAGE = "operations/connecting.md"
#: The basic set of a managed service, which the page tells its reader to add, with a short lease.
QUERY = f"expiry={SHORT_LEASE}&longest_lease={SHORT_LEASE}&after_restart=always_pause"
#: The same as keywords, apart from `expiry`, which `patch_redis_py` does not take.
KEYWORDS = f'longest_lease={SHORT_LEASE}, after_restart="always_pause"'
WAIT_SECONDS = 120

ASYNCIO_CLIENTS = ["asyncio", "async-only provider"]
FRAMEWORKS = ["patched under gevent", "celery", "django"]
COMMAND_LINES = ["--password-command", "--password-file"]
CLIENTS = ["blocking", "gevent", *ASYNCIO_CLIENTS, *FRAMEWORKS, *COMMAND_LINES]
#: The control: this client never renews its token, so the scene must find a lost lock.
STALE_CLIENT = "stale token"
#: The topology whose certificate does not name the addresses that its nodes announce.
AZURE_CLUSTER = "Azure's clusters"
#: The recipe whose certificate the system does not trust.
PRIVATE_AUTHORITY = "Memorystore"


def roles_of(client):
    return ["holder", "waiter"] if client in FRAMEWORKS else ["holder", "waiter", "leader"]


def commands(row, service):
    client = row.client
    if client in COMMAND_LINES:
        return [command_line(row, service, role) for role in roles_of(client)]
    provider = example(PAGE, row.recipe) if row.recipe else ""
    arguments = [client, provider, client_example(row, service), str(WAIT_SECONDS), *roles_of(client)]
    return [[sys.executable, "-c", read_program("token_client"), *arguments]]


def client_example(row, service):
    """The manual's code that makes `client` and `mutex`, with this service and a short lease."""
    is_async = row.client in ASYNCIO_CLIENTS
    text = example(PAGE, "asyncio" if is_async else "Blocking code and gevent")
    if row.topology == AZURE_CLUSTER:
        remapped = example(PAGE, AZURE_CLUSTER)
        remapped = remapped.replace("redis.RedisCluster", "redis.asyncio.RedisCluster") if is_async else remapped
        text = re.sub(r"client = .*\n", remapped, text)
    if row.recipe == PRIVATE_AUTHORITY:
        text = text.replace("ssl=True", 'ssl=True, ssl_ca_certs="ca.pem"')
    keywords = re.search(r"RedisMutex\(client, (.*)\)", text)[1]
    text = text.replace(keywords, f"renew=True, expiry={SHORT_LEASE}, **SETTINGS")
    text = f"SETTINGS = dict({keywords}, {KEYWORDS})\n{text}"
    text = text.replace("redis.example.com", host_of(row)).replace("6379", str(service.nodes[0].tls_port))
    return text.replace(".Redis(", ".RedisCluster(") if service.is_cluster else text


def host_of(row):
    # In lower case, redis-py's cluster client would replace this name by its address.
    return "LOCALHOST" if row.topology == AZURE_CLUSTER else "127.0.0.1"


def command_line(row, service, role):
    option = row.client
    user, _ = service.login()
    scheme = "rediss+cluster" if service.is_cluster else "rediss"
    address = f"{host_of(row)}:{service.nodes[0].tls_port}?{QUERY}"
    if row.recipe == PRIVATE_AUTHORITY:
        page = (ROOT / "docs" / PAGE).read_text()
        address += "&" + re.search(r"For Memorystore, add the parameter `(.*?=)", page)[1] + "ca.pem"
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
