"""The manual's preStop hook, under write load. PRESTOP_RUNS repeats the hand-over with the hook's
own time limits, and `-s` shows how long free locks stopped."""

import contextlib
import os
import re
import shutil
import signal
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from threading import Event
from urllib.parse import urlencode

import pytest
import redis
import yaml
from redis.backoff import NoBackoff
from redis.retry import Retry

from redismutex import MutexError, RedisMutex
from support.host import ROOT, unix_only
from support.processes import run_program
from support.relay import Relay
from support.servers import free_port, launch, listens, server_binary
from support.tls import Encrypted
from support.waiting import PATIENCE, eventually

pytestmark = unix_only
HOST = "127.0.0.1"
RUNS = int(os.environ.get("PRESTOP_RUNS", "0"))
SCRIPT = ROOT / "deploy/sentinel-prestop.sh"
PASSWORD = "a b$c&%@"
FALL_BACK = 69


class Service:
    """A primary, replicas with the given settings, and three Sentinels. The test uses their plain ports."""

    def __init__(self, stack, place, is_secure=False, password="", replicas=("", "")):
        self.stack, self.place, self.is_secure, self.processes = stack, place, is_secure, []
        password, sentinel_password = ("a b$c", "other") if is_secure else (password, password)
        self.env = dict(os.environ)
        settings = f'save ""\nrepl-diskless-sync-delay 0\nmasterauth "{password}"\n'
        port, self.primary = self.start(settings, password)
        self.replicas = [self.start(f"{settings}replicaof {HOST} {port}\n{it}", password)[1] for it in replicas]
        for replica in self.replicas:
            # A Sentinel redirects a replica with CLIENT KILL, even after the hook has ended.
            replica.set_retry(Retry(NoBackoff(), 1))
        eventually(
            lambda: self.primary.set("written", 0) and self.primary.wait(len(replicas), 100) == len(replicas)
        )
        watch = f"sentinel monitor it {HOST} {port} 2\nsentinel down-after-milliseconds it 600000\n"
        watch += f'sentinel auth-pass it "{password}"' if password else ""
        sentinels = [self.start(watch, sentinel_password, "--sentinel") for _ in range(3)]
        sentinel_port, self.sentinel = sentinels[0]
        self.other_sentinel_port = sentinels[1][0]
        for _, client in sentinels:
            # A stall of a busy machine would stop the failover for 30 s, and one may have happened
            # already. Redis 6 has no remedy.
            with contextlib.suppress(redis.ResponseError):
                client.execute_command("SENTINEL", "DEBUG", "TILT-TRIGGER", 600000, "TILT-PERIOD", 1)
        eventually(lambda: all(it.info()["master0"]["sentinels"] == 3 for _, it in sentinels))
        eventually(
            lambda: [it["master-link-status"] for it in self.sentinel.sentinel_slaves("it")].count("ok") >= 2
        )
        cli = shutil.which(server_binary().replace("-server", "-cli")) or shutil.which("redis-cli")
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
        settings += f'\nrequirepass "{password}"' if password else ""
        if self.is_secure:
            port = free_port()
            settings += f"""
                tls-port {port}
                tls-replication yes
                tls-auth-clients no
                tls-cert-file {self.place}/server.pem
                tls-key-file {self.place}/server.key
                tls-ca-cert-file {self.place}/ca.pem"""
        config = self.place / f"{plain}.conf"
        config.write_text(f"port {plain}\nbind {HOST}\nloglevel warning\ndbfilename {plain}.rdb\n{settings}\n")
        process = self.stack.enter_context(
            launch(config, *arguments, aged="--sentinel" not in arguments, cwd=self.place)
        )
        self.stack.callback(process.kill)
        self.processes.append(process)
        eventually(lambda: listens(plain))
        return port, redis.Redis(HOST, plain, password=password, socket_timeout=10 * PATIENCE, retry=None)

    def hook(self, command=None):
        env = {f"PRESTOP_{name}": str(value) for name, value in self.settings.items()}
        return run_program(command or ["sh", SCRIPT], env={**self.env, **env, "REDISMUTEX_URL": self.url})

    def intercept(self, pattern, action):
        """Runs the shell code `action` before each call of redis-cli whose arguments match."""
        wrapper = self.place / "cli"
        wrapper.write_text(f'cli="{self.settings["CLI"]}"\ncase "$*" in {pattern}) {action};; esac\nexec $cli "$@"')
        self.settings["CLI"] = f"sh {wrapper}"

    def failovers(self):
        """How many failovers the Sentinels have begun. Only their files show an unfinished one."""
        configs = "".join(it.read_text() for it in self.place.glob("*.conf"))
        return max(map(int, re.findall(r"current-epoch (\d+)", configs)))

    def stop_under_load(self, command=None):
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
                result = self.hook(command)
                print(result.stderr)
                self.state = {**self.primary.info(), **self.primary.config_get("repl-ping-replica-period")}
            finally:
                self.processes[0].kill()
        self.promoted = [it for it in self.replicas if it.info()["role"] == "master"]
        assert all(int(it.get("written")) >= acknowledged[-1] for it in self.promoted)
        assert self.state["repl-ping-replica-period"] == "10"
        assert self.failovers() <= (0 if result.returncode == FALL_BACK else 1)
        return result


def port_of(server):
    return server.get_connection_kwargs()["port"]


@pytest.fixture
def start(tmp_path):
    with contextlib.ExitStack() as stack:
        yield lambda **options: Service(stack, tmp_path, **options)


@pytest.fixture
def service(request, tmp_path, server, start):
    is_secure = getattr(request, "param", False)
    if is_secure:
        Encrypted(server, tmp_path).end()
    return start(is_secure=is_secure)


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
    result = service.stop_under_load()
    assert "CLIENT PAUSE is refused" in result.stderr and result.returncode == FALL_BACK


def test_writes_stay_paused_if_the_server_cannot_follow(service):
    deny("-replicaof", service.primary)
    assert "REPLICAOF is refused" in service.stop_under_load().stderr and service.promoted


@pytest.mark.slow
def test_writes_stay_paused_while_the_promotion_is_stuck(service):
    service.settings["STEP"] = 5
    deny("-replicaof -slaveof", *service.replicas)
    assert "no replica was promoted" in service.stop_under_load().stderr
    assert service.state["role"] == "master" and service.state["blocked_clients"] > 0


@pytest.mark.slow
@pytest.mark.parametrize("failing", [1, 2, 3])
def test_failed_query_does_not_make_the_server_its_own_replica(service, failing):
    service.intercept("*GET-MASTER*", f"echo >>$0.n; [ $(wc -l <$0.n) = {failing} ] && exit 1")
    assert (service.stop_under_load().returncode == 0) == bool(service.promoted) == (failing == 3)
    assert service.state.get("master_port") != service.settings["PORT"]


def stall_link(service, replica):
    """The replica gets no more writes, but still answers the Sentinels."""
    relay = service.stack.enter_context(Relay(service.settings["PORT"]))
    replica.replicaof(HOST, relay.port)
    eventually(lambda: replica.info()["master_link_status"] == "up")
    relay.fall_silent()
    await_lag(service)


def await_lag(service):
    eventually(lambda: any(service.primary.info()[it]["lag"] > 5 for it in ("slave0", "slave1")))


def disconnect(service, replica):
    replica.replicaof(HOST, free_port())
    eventually(lambda: service.primary.info()["connected_slaves"] == 1)


def freeze(service, replica):
    os.kill(replica.info()["process_id"], signal.SIGSTOP)
    service.replicas.remove(replica)
    await_lag(service)


@pytest.mark.slow
@pytest.mark.parametrize("fault", [stall_link, disconnect])
def test_preferred_replica_that_lacks_writes_is_not_promoted(start, fault):
    service = start(replicas=["", "replica-priority 1"])
    service.settings["STEP"] = 5
    fault(service, service.replicas[1])
    result = service.stop_under_load()
    assert "would promote a replica that lags" in result.stderr
    assert (result.returncode, service.failovers(), service.state["blocked_clients"]) == (1, 0, 0)


@pytest.mark.slow
@pytest.mark.timed
@pytest.mark.parametrize(("fault", "priority"), [(stall_link, 100), (freeze, 1)])
def test_silent_replica_does_not_prevent_the_hand_over(start, fault, priority):
    service = start(replicas=["", f"replica-priority {priority}"])
    service.settings["STEP"] = 5
    fault(service, service.replicas[1])
    assert service.stop_under_load().returncode == 0 and service.promoted == service.replicas[:1]


# The Sentinel redirects a replica in a transaction, so it cannot redirect this one.
SKIPPED = "replica-priority 0\nuser default on nopass ~* &* +@all -exec"


@pytest.fixture
def skipping(start):
    service = start(replicas=["", SKIPPED])
    service.settings["STEP"] = 5
    return service


def redirections(server):
    return server.info("commandstats").get("cmdstat_replicaof", {}).get("calls", 0)


@pytest.mark.slow
def test_skipped_replica_is_redirected_once_for_a_proof_that_needs_it(skipping):
    skipping.url += "&acknowledged_by=2"
    assert run_program(["redismutex", "pause", "--url", skipping.url, "--end", "--yes"]).returncode == 0
    assert skipping.stop_under_load().returncode == 0
    new, skipped = skipping.replicas
    assert skipped.info()["master_port"] == port_of(new) and redirections(skipped) == 1


def test_busybox_without_redismutex_hands_over_and_redirects(skipping, tmp_path):
    if not shutil.which("busybox"):
        assert "CI" not in os.environ, "CI is set, but busybox is not installed"
        pytest.skip("busybox is not installed")
    subprocess.run([shutil.which("busybox"), "--install", "-s", tmp_path], check=True)
    skipping.env["PATH"] = str(tmp_path)
    result = skipping.stop_under_load()
    assert result.returncode == 1 and "no proof: redismutex is not in PATH" in result.stderr
    assert skipping.replicas[1].info()["master_port"] == port_of(skipping.promoted[0])


@pytest.mark.slow
@pytest.mark.parametrize("is_replica", [False, True])
def test_server_at_a_reused_address_is_left_alone(skipping, is_replica):
    port, stranger = skipping.start(f"replicaof {HOST} {free_port()}" if is_replica else "", "")
    skipping.intercept(f'*"-p {port_of(skipping.replicas[1])} "*', f'shift 4; set -- -p {port} "$@"')
    assert skipping.stop_under_load().returncode == 0
    assert "cmdstat_info" in stranger.info("commandstats") and redirections(stranger) == 0


@pytest.mark.slow
def test_sync_tool_is_left_alone(start):
    service = start(replicas=["replica-priority 1", "", f"{SKIPPED}\nrename-command INFO report"])
    service.settings["STEP"] = 5
    tool = service.replicas.pop()
    assert service.stop_under_load().returncode == 0
    assert tool.execute_command("ROLE")[2] == service.settings["PORT"]


@pytest.mark.slow
def test_no_replica_is_redirected_once_the_sentinel_names_a_third_primary(skipping):
    third, _ = skipping.start("", "")
    ask = f"$cli -p {skipping.settings['SENTINEL_PORT']}"
    # This is how another Sentinel announces its failover.
    hello = f"{HOST},{free_port()},{'a' * 40},1,it,{HOST},{third},2"
    skipping.intercept(
        f'*"-p {port_of(skipping.replicas[1])} INFO"*', f"{ask} PUBLISH __sentinel__:hello {hello} >/dev/null"
    )
    skipping.url = skipping.url.replace("://", "://nobody:wrong@")
    skipping.stop_under_load()
    assert skipping.sentinel.sentinel_master("it")["port"] == third and skipping.promoted
    assert redirections(skipping.replicas[1]) == 0


@pytest.mark.slow
@pytest.mark.parametrize("is_same_sentinel", [True, False])
def test_failover_of_somebody_else_is_followed_and_not_repeated(start, is_same_sentinel):
    service = start(replicas=["replica-priority 1", ""])
    port = service.settings["SENTINEL_PORT"] if is_same_sentinel else service.other_sentinel_port
    service.intercept('*"CLIENT PAUSE"*', f'$cli "$@"; {failover_at(port, service)}; exit')
    service.settings["STEP"] = 10
    assert service.stop_under_load().returncode == 0 and service.promoted == service.replicas[:1]


def failover_at(sentinel_port, service):
    """Shell code that has the first replica promoted."""
    return (
        f"$cli -p {sentinel_port} SENTINEL FAILOVER it >/dev/null; "
        f"until $cli -p {port_of(service.replicas[0])} ROLE | grep -q master; do sleep 0.05; done"
    )


@pytest.mark.slow
def test_no_other_hook_may_run_after_the_failover_of_somebody_else(start):
    service = start(replicas=["replica-priority 1", ""])
    deny("-client +client|setname +client|list", service.primary)
    service.intercept('*"CLIENT PAUSE"*', failover_at(service.other_sentinel_port, service))
    result = service.hook()
    assert "another failover has begun" in result.stderr and (result.returncode, service.failovers()) == (1, 1)


@pytest.mark.slow
@pytest.mark.parametrize("may_pause", [True, False])
def test_promoted_replica_is_noticed_while_the_sentinel_is_disconnected_from_it(start, may_pause):
    service = start(replicas=["replica-priority 1", ""])
    service.settings["STEP"] = 5
    if not may_pause:
        deny("-client +client|setname +client|list", service.primary)
    replica = f"$cli -p {port_of(service.replicas[0])}"
    # A promotion closes the Sentinels' connections. Closed twice, they stay so for a second.
    disconnect = f"{replica} CLIENT KILL TYPE pubsub; sleep 0.15; " * 2
    service.intercept('*"CLIENT PAUSE"*', f"{{ {replica} REPLICAOF NO ONE; {disconnect} }} >/dev/null")
    assert (service.hook().returncode, service.failovers()) == (1, 0)


def test_only_a_missing_login_or_tool_allows_another_hook(start, tmp_path):
    service = start(password=PASSWORD)
    right = service.settings
    for name, value, code in [
        ("PASSWORD", "", FALL_BACK),
        ("SENTINEL_PASSWORD", "wrong", FALL_BACK),
        ("PASSWORD_FILE", tmp_path / "absent", FALL_BACK),
        ("SENTINEL_PASSWORD_FILE", tmp_path / "absent", FALL_BACK),
        ("CLI", "absent-cli --tls", FALL_BACK),
        ("PORT", free_port(), 1),
        ("SENTINEL_PORT", free_port(), 1),
        ("SERVICE", "other", 1),
    ]:
        service.settings = {**right, name: value}
        assert (service.hook().returncode, service.failovers()) == (code, 0), name


def test_hook_on_a_replica_records_the_primary(service):
    service.settings["PORT"] = port_of(service.replicas[0])
    assert service.hook().returncode == 0
    assert set(service.primary.keys()) > {b"written"} and service.failovers() == 0


def commands_in(node):
    if isinstance(node, dict):
        return [node["command"]] if "command" in node else commands_in(list(node.values()))
    return [command for it in node for command in commands_in(it)] if isinstance(node, list) else []


def installed(text, service):
    """Parses YAML whose paths and addresses are changed to those of the test."""
    for old, new in {
        "/usr/local/bin/sentinel-prestop.sh": SCRIPT,
        "/proc/1/fd/1": service.place / "log",
        "//localhost/": f"//{HOST}:{service.settings['SENTINEL_PORT']}/",
        "mymaster": service.settings.pop("SERVICE"),
    }.items():
        assert old in text
        text = text.replace(old, str(new))
    hook, *others = commands_in(yaml.safe_load(text))
    limit = re.search(r"timeout (\d+)", " ".join(hook))[1]
    assert all(program == "sleep" and int(seconds) > int(limit) for program, seconds in others)
    # The first use of acknowledged_by begins a pause.
    url = service.url.replace("=600", "=15&acknowledged_by=1&") + urlencode(
        {name.lower(): service.settings.pop(name) for name in ("PASSWORD", "SENTINEL_PASSWORD")}
    )
    ended = run_program(["redismutex", "pause", "--end", "--yes"], env={**os.environ, "REDISMUTEX_URL": url})
    assert ended.returncode == 0, ended.stderr
    return yaml.safe_load(re.sub(rf"(timeout\W+){limit}", rf"\g<1>{3 * PATIENCE}", text))


@pytest.mark.slow
@pytest.mark.parametrize("values", sorted((ROOT / "deploy/values").iterdir()), ids=lambda it: it.stem)
def test_hook_of_a_values_file_hands_over_or_falls_back(start, tmp_path, values):
    (tmp_path / "secret").write_text(f"{PASSWORD}\n")
    # What each chart gives the container by default.
    login = {
        "bitnami-redis": {"REDIS_PASSWORD_FILE": str(tmp_path / "secret")},
        "cloudpirates-redis": {"REDIS_PASSWORD": PASSWORD},
        "redis-ha": {},
    }[values.stem]
    service = start(password=PASSWORD if login else "")
    service.env.update(login)
    text = re.sub(r"exec \w+ /\S+", "exec echo hook of the chart", values.read_text())
    command, right = commands_in(installed(text, service))[0], service.settings
    for fault, output in [({"CLI": "absent-cli"}, "hook of the chart\n"), ({"SENTINEL_PORT": free_port()}, "")]:
        service.settings = {**right, **fault}
        assert service.hook(command).stdout == output
    service.settings = right
    result = service.stop_under_load(command)
    assert result.returncode == 0 and service.promoted and "chart" not in result.stdout
    log = (tmp_path / "log").read_text()
    assert "absent-cli is not in PATH" in log and "no failover pause remains" in log


def test_hook_of_the_manual_hands_over(service):
    blocks = re.findall(r"```yaml\n(.*?)```", (ROOT / "deploy/README.md").read_text(), re.DOTALL)
    (pod,) = [installed(it, service) for it in blocks if SCRIPT.name in it]
    service.env.update({it["name"]: it["value"] for it in pod["containers"][0]["env"]})
    service.url = service.env["REDISMUTEX_URL"]
    assert service.stop_under_load(commands_in(pod)[0]).returncode == 0 and service.promoted
