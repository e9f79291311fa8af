"""The set-ups of the contract. Each function starts servers, and returns the ways to reach them.
`timeout` is the `socket_timeout` of their URLs and clients."""

import os
import re
import shutil
import subprocess
from typing import Any, NamedTuple
from urllib.parse import urlencode

import pytest

from contract.interfaces import PYTHON
from support.host import ROOT
from support.processes import run_program
from support.servers import follows, free_port, listens, port_of
from support.tls import Encrypted
from support.waiting import eventually

HOST = "127.0.0.1"


class Setup(NamedTuple):
    urls: list
    #: Makes a client, given the module `redis` or `redis.asyncio`.
    client: Any = None
    ways: tuple = ("url", "client", "client transport")
    #: The `Encrypted` in front of the server. It stands for the server's own TLS in an outage.
    encrypted: Any = None


def at(url, ways=Setup._field_defaults["ways"], **options):
    return Setup([url], lambda library: library.from_url(url, **options), ways)


def one_server(start, request, timeout):
    return at(start().url_with(socket_timeout=timeout))


def sentinel(start, request, timeout):
    port, _ = request.getfixturevalue("sentinel")
    return Setup(
        [f"redis+sentinel://{HOST}:{port}/it/0?socket_timeout={timeout}"],
        lambda library: library.Sentinel([(HOST, port)], socket_timeout=timeout).master_for("it"),
    )


def cluster(start, request, timeout):
    port = port_of(request.getfixturevalue("cluster"))
    # Many new clients in one process can delay each other by more than redis-py's 5 s to connect.
    timeouts = {"socket_timeout": timeout, "socket_connect_timeout": max(timeout, 5)}
    return Setup(
        [f"redis+cluster://{HOST}:{port}?socket_timeout={timeout}"],
        lambda library: library.RedisCluster(HOST, port, **timeouts),
    )


def quorum(start, request, timeout):
    urls = [start().url_with(socket_timeout=timeout) for _ in range(3)]
    return Setup(urls, lambda library: [*map(library.from_url, urls)], ("url", "client"))


def tls(start, request, timeout):
    encrypted = Encrypted(start(), request.getfixturevalue("tmp_path"))
    request.addfinalizer(encrypted.end)
    setup = at(
        f"rediss://{HOST}:{encrypted.port}/1?socket_timeout={timeout}&{urlencode(encrypted.files())}",
        ("url", "client", "client with defaults"),
    )
    return setup._replace(encrypted=encrypted)


def acl_of_the_manual(start, request, timeout):
    server, page = start(), (ROOT / "docs/operations/connecting.md").read_text()
    server.client().execute_command(*re.search("ACL SETUSER app on .*", page)[0].split())
    return at(server.url_with(socket_timeout=timeout).replace("//", "//app:PASSWORD@"), ("url", "client transport"))


def acknowledged_by(start, request, timeout):
    primary = start("--repl-diskless-sync-delay", "0")
    replica, writer = start("--replicaof", f"{HOST} {primary.port}").client(), primary.client()
    eventually(lambda: follows(replica) and writer.set("probe", 1) and writer.wait(1, 100))
    url = primary.url_with(acknowledged_by=1)
    # The first use of the setting begins a pause.
    run_program(["redismutex", "run", "--nonblock", "--url", url, "first", "true"])
    assert run_program(["redismutex", "pause", "--end", "--yes", "--url", url]).returncode == 0
    return at(primary.url_with(acknowledged_by=1, socket_timeout=timeout), ("url",))


def twemproxy(start, request, timeout):
    if not (shutil.which("nutcracker") or os.environ.get("CI")):
        pytest.skip("needs nutcracker")
    port, config = free_port(), request.getfixturevalue("tmp_path") / "twemproxy.yml"
    config.write_text(
        f'locks:\n  listen: {HOST}:{port}\n  hash_tag: "{{}}"\n  redis: true\n'
        f"  servers:\n   - {HOST}:{start().port}:1\n"
    )
    proxy = subprocess.Popen(["nutcracker", "-c", config, "-o", os.devnull, "-a", HOST, "-s", str(free_port())])
    request.addfinalizer(lambda: (proxy.kill(), proxy.wait()))
    eventually(lambda: listens(port))
    return at(
        f"redis://{HOST}:{port}/0?socket_timeout={timeout}",
        ("url", "client transport"),
        protocol=2,
        driver_info=None,
    )


def without_scripts(start, request, timeout):
    valkey = ROOT / "target/servers/valkey-9.1/bin/valkey-server"
    request.getfixturevalue("monkeypatch").setenv("REDISMUTEX_SERVER", str(valkey))
    server = start()
    server.client().execute_command("ACL", "SETUSER", "default", "-@scripting")
    return at(server.url_with(socket_timeout=timeout), ("url", "client transport"))


#: By their names in the table of docs/reference/platforms.md.
SETUPS = {
    "one server": one_server,
    "Sentinel": sentinel,
    "Cluster": cluster,
    "quorum": quorum,
    "TLS": tls,
    "a restricted user": acl_of_the_manual,
    "acknowledged_by": acknowledged_by,
    "twemproxy": twemproxy,
    "no scripts": without_scripts,
}

FEATURES = ["locks", "shares", "single flight", "once"]
#: The features that a set-up refuses, and the word by which the error names the cause.
REFUSALS = {"quorum": (FEATURES[1:], "quorum"), "no scripts": (FEATURES[1:], "script")}


def refusal(name, interface):
    """The word by which the set-up `name` refuses `interface`, or `None` if it works there."""
    if name == "acknowledged_by" and interface is PYTHON['"run"']:
        return "acknowledged_by"
    features, cause = REFUSALS.get(name, ([], None))
    return cause if interface.feature in features else None
