"""The set-ups of the contract. Each function starts servers, and returns the ways to reach them."""

import os
import re
import shutil
import subprocess
from typing import Any, NamedTuple
from urllib.parse import urlencode

import pytest

from support.host import ROOT
from support.processes import run_program
from support.servers import follows, free_port, listens, port_of
from support.tls import Encrypted
from support.waiting import PATIENCE, eventually

HOST = "127.0.0.1"
PATIENT = f"socket_timeout={PATIENCE}"


class Setup(NamedTuple):
    urls: list
    #: Makes a client, given the module `redis` or `redis.asyncio`.
    client: Any = None
    ways: tuple = ("url", "client", "client transport")


def at(url, ways=Setup._field_defaults["ways"], **options):
    return Setup([url], lambda library: library.from_url(url, **options), ways)


def one_server(start, request):
    return at(start().url)


def sentinel(start, request):
    port, _ = request.getfixturevalue("sentinel")
    return Setup(
        [f"redis+sentinel://{HOST}:{port}/it/0?{PATIENT}"],
        lambda library: library.Sentinel([(HOST, port)], socket_timeout=PATIENCE).master_for("it"),
    )


def cluster(start, request):
    port = port_of(request.getfixturevalue("cluster"))
    return Setup(
        [f"redis+cluster://{HOST}:{port}?{PATIENT}"],
        lambda library: library.RedisCluster(HOST, port, socket_timeout=PATIENCE),
    )


def quorum(start, request):
    urls = [start().url for _ in range(3)]
    return Setup(urls, lambda library: [*map(library.from_url, urls)], ("url", "client"))


def tls(start, request):
    encrypted = Encrypted(start(), request.getfixturevalue("tmp_path"))
    request.addfinalizer(encrypted.end)
    return at(f"rediss://{HOST}:{encrypted.port}/1?{PATIENT}&{urlencode(encrypted.files())}", ("url", "client"))


def acl_of_the_manual(start, request):
    server, page = start(), (ROOT / "docs/reference/connection.md").read_text()
    server.client().execute_command(*re.search("ACL SETUSER app on .*", page)[0].split())
    return at(server.url.replace("//", "//app:PASSWORD@"), ("url", "client transport"))


def acknowledged_by(start, request):
    primary = start("--repl-diskless-sync-delay", "0")
    replica, writer = start("--replicaof", f"{HOST} {primary.port}").client(), primary.client()
    eventually(lambda: follows(replica) and writer.set("probe", 1) and writer.wait(1, 100))
    url = primary.url_with(acknowledged_by=1)
    # The first use of the setting begins a pause.
    run_program(["redismutex", "run", "--nonblock", "--url", url, "first", "true"])
    assert run_program(["redismutex", "pause", "--end", "--yes", "--url", url]).returncode == 0
    return at(url, ("url",))


def twemproxy(start, request):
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
    return at(f"redis://{HOST}:{port}/0?{PATIENT}", ("url", "client transport"), protocol=2, driver_info=None)


def without_scripts(start, request):
    valkey = ROOT / "target/servers/valkey-9.1/bin/valkey-server"
    request.getfixturevalue("monkeypatch").setenv("REDISMUTEX_SERVER", str(valkey))
    server = start()
    server.client().execute_command("ACL", "SETUSER", "default", "-@scripting")
    return at(server.url, ("url", "client transport"))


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
