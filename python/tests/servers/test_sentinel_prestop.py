"""The manual's preStop hook, under write load. PRESTOP_RUNS repeats the hand-over with the hook's
own time limits, and `-s` shows how long free locks stopped."""

import contextlib
import os
import shutil
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from threading import Event
from urllib.parse import urlencode

import pytest
import redis

from redismutex import MutexError, RedisMutex
from support.host import ROOT, unix_only
from support.processes import run_program
from support.servers import free_port, listens, server_binary
from support.tls import Encrypted
from support.waiting import PATIENCE, eventually

pytestmark = unix_only
HOST = "127.0.0.1"
RUNS = int(os.environ.get("PRESTOP_RUNS", "0"))


class Service:
    """A primary, two replicas and three Sentinels. The test itself uses their plain ports."""

    def __init__(self, stack, place, is_secure):
        self.stack, self.place, self.is_secure, self.processes = stack, place, is_secure, []
        password, sentinel_password = ("a b$c", "other") if is_secure else ("", "")
        settings = f'save ""\nrepl-diskless-sync-delay 0\nmasterauth "{password}"\n'
        port, self.primary = self.start(settings, password)
        self.replicas = [self.start(f"{settings}replicaof {HOST} {port}", password)[1] for _ in range(2)]
        eventually(lambda: self.primary.set("written", 0) and self.primary.wait(2, 100) == 2)
        watch = f"sentinel monitor it {HOST} {port} 2\nsentinel down-after-milliseconds it 600000\n"
        watch += f'sentinel auth-pass it "{password}"' if is_secure else ""
        sentinels = [self.start(watch, sentinel_password, "--sentinel") for _ in range(3)]
        sentinel_port, self.sentinel = sentinels[0]
        for _, client in sentinels:
            # A stall of a busy machine would stop the failover for 30 s. Redis 6 has no remedy.
            with contextlib.suppress(redis.ResponseError):
                client.execute_command("SENTINEL", "DEBUG", "TILT-TRIGGER", 600000)
        eventually(lambda: all(it.info()["master0"]["sentinels"] == 3 for _, it in sentinels))
        eventually(lambda: [it["master-link-status"] for it in self.sentinel.sentinel_slaves("it")] == ["ok"] * 2)
        cli = shutil.which("redis-cli") or server_binary().replace("-server", "-cli")
        self.url = f"redis+sentinel://{HOST}:{sentinel_port}/it/0?longest_lease=600"
        if is_secure:
            cli += f" --tls --cacert {place}/ca.pem"
            self.url = self.url.replace("redis+sentinel://", "rediss+sentinel://:a%20b%24c@")
            self.url += "&" + urlencode({"sentinel_password": sentinel_password, "ssl_ca_certs": place / "ca.pem"})
        self.settings = {
            "SERVICE": "it",
            "PORT": port,
            "PASSWORD": password,
            "SENTINEL_PORT": sentinel_port,
            "SENTINEL_PASSWORD": sentinel_password,
            "CLI": cli,
            "STEP": 2 if RUNS else PATIENCE,
        }

    def start(self, settings, password, *arguments):
        plain = port = free_port()
        if self.is_secure:
            port = free_port()
            settings += f"""
                requirepass "{password}"
                tls-port {port}
                tls-replication yes
                tls-auth-clients no
                tls-cert-file {self.place}/server.pem
                tls-key-file {self.place}/server.key
                tls-ca-cert-file {self.place}/ca.pem"""
        config = self.place / f"{plain}.conf"
        config.write_text(f"port {plain}\nbind {HOST}\nloglevel warning\ndbfilename {plain}.rdb\n{settings}\n")
        process = self.stack.enter_context(subprocess.Popen([server_binary(), config, *arguments], cwd=self.place))
        self.stack.callback(process.kill)
        self.processes.append(process)
        eventually(lambda: listens(plain))
        return port, redis.Redis(HOST, plain, password=password, socket_timeout=10 * PATIENCE, retry=None)

    def hook(self):
        env = {f"PRESTOP_{name}": str(value) for name, value in self.settings.items()}
        return run_program(
            ["sh", ROOT / "deploy/sentinel-prestop.sh"], env={**os.environ, **env, "REDISMUTEX_URL": self.url}
        )

    def stop_under_load(self):
        """Runs the hook and stops the primary. Checks that a new primary has each acknowledged write."""
        acknowledged = []

        def write():
            with contextlib.suppress(redis.RedisError):
                while True:
                    acknowledged.append(self.primary.incr("written"))
                    time.sleep(0.001)

        with ThreadPoolExecutor() as pool:
            pool.submit(write)
            try:
                eventually(lambda: acknowledged)
                result = self.hook()
                self.state = {**self.primary.info(), **self.primary.config_get("repl-ping-replica-period")}
            finally:
                self.processes[0].kill()
        self.promoted = [it for it in self.replicas if it.info()["role"] == "master"]
        assert all(int(it.get("written")) >= acknowledged[-1] for it in self.promoted)
        assert self.state["repl-ping-replica-period"] == "10"
        return result


@pytest.fixture
def service(request, tmp_path, server):
    is_secure = getattr(request, "param", False)
    if is_secure:
        Encrypted(server, tmp_path).end()
    with contextlib.ExitStack() as stack:
        yield Service(stack, tmp_path, is_secure)


@pytest.mark.parametrize("run", range(RUNS or 1))
@pytest.mark.parametrize("service", [False, True], ids=["plain", "passwords and TLS"], indirect=True)
def test_hand_over_loses_nothing_and_leaves_no_pause(service, run):
    mutex, is_over = RedisMutex(service.url, expiry=600, block_time=PATIENCE), Event()

    def longest_gap():
        longest, last = 0, time.monotonic()
        while not is_over.wait(0.05):
            with contextlib.suppress(MutexError), mutex.acquire(f"free:{time.monotonic()}"):
                longest, last = max(longest, time.monotonic() - last), time.monotonic()
        return longest

    with mutex.acquire("held"), ThreadPoolExecutor() as pool:
        gap = pool.submit(longest_gap)
        try:
            result = service.stop_under_load()
        finally:
            is_over.set()
        assert result.returncode == 0 and len(service.promoted) == 1, result.stderr
        mutex.acquire("afterwards").release()
        print(f"free locks stopped for {gap.result():.1f} s")


def test_other_databases_get_the_proof_too(service):
    urls = [service.url.replace("/it/0", f"/it/{number}") for number in (1, 2)]
    service.settings["OTHER_URLS"] = " ".join(urls)
    assert service.stop_under_load().returncode == 0
    for url in urls:
        RedisMutex(url, expiry=600, block_time=PATIENCE).acquire("afterwards").release()


def test_url_with_a_wrong_login_is_named(service):
    service.url = service.url.replace("://", "://nobody:wrong@")
    assert "sentinel-prestop: no proof" in service.stop_under_load().stderr and service.promoted


def deny(command, *servers):
    for server in servers:
        server.execute_command("ACL", "SETUSER", "default", *command.split())


def test_replicas_that_lag_are_not_promoted(service):
    service.settings["STEP"] = 5
    for replica in service.replicas:
        replica.client_pause(1000 * PATIENCE, all=False)
    assert "lags" in service.stop_under_load().stderr and not service.promoted


def test_no_failover_begins_without_the_write_pause(service):
    deny("-client +client|setname +client|list", service.primary)
    assert "CLIENT PAUSE is refused" in service.stop_under_load().stderr and not service.promoted


def test_writes_stay_paused_if_the_server_cannot_follow(service):
    deny("-replicaof", service.primary)
    assert "REPLICAOF is refused" in service.stop_under_load().stderr and service.promoted


def test_writes_stay_paused_while_the_promotion_is_stuck(service):
    service.settings["STEP"] = 5
    deny("-replicaof -slaveof", *service.replicas)
    assert "no replica was promoted" in service.stop_under_load().stderr
    assert service.state["role"] == "master" and service.state["blocked_clients"] > 0


@pytest.mark.parametrize("failing", [1, 2])
def test_failed_query_does_not_make_the_server_its_own_replica(service, tmp_path, failing):
    (tmp_path / "cli").write_text(
        f'case "$*" in *GET-MASTER*) echo >>$0.n; [ $(wc -l <$0.n) = {failing} ] && exit 1;; esac\n'
        f'exec {service.settings["CLI"]} "$@"'
    )
    service.settings["CLI"] = f"sh {tmp_path}/cli"
    assert (service.stop_under_load().returncode == 0) == bool(service.promoted) == (failing == 2)
    assert service.state.get("master_port") != service.settings["PORT"]
