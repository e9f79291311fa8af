"""The incidents, in the order of the snapshot. Each docstring is a heading there.

A step waits for an event, never for a time. Where a race decides a line's cause, as between a
closed connection and a refused one, the incident waits for the lasting cause or leaves the line out.
"""

from __future__ import annotations

import signal
import time
from typing import Callable

from support.clusters import NODE_OPTIONS, form_cluster
from support.replicas import PRIMARY_OPTIONS, add_replicas, silence
from support.servers import REMOTE_HOST, REMOTE_OPTIONS, free_port, running_sentinel
from support.waiting import SHORT_LEASE, eventually

from .scene import PASSWORD, Command, Python, Scene, url

Incident = Callable[[Scene], None]
INCIDENTS: list[Incident] = []

BLOCK = 'with mutex.acquire("invoice:7"): work()'
USE = 'mutex.acquire("invoice:7").release()'
RUN = "run deploy -- sh job.sh"
TRY = "run -n deploy -- sh job.sh"
RUN_WITH_SHORT_LEASE = f"run --expiry {SHORT_LEASE} deploy -- sh job.sh"
RENEWED_SHORT_LEASE = f"expiry={SHORT_LEASE}, renew=True"
MAIN_LINES_OF_DOCTOR = "^(?!ok )|^ok +unplanned "
# Sentinel and Cluster then never declare a server dead, which would change the cause.
HOUR_MS = "3600000"


def incident(function: Incident) -> Incident:
    INCIDENTS.append(function)
    return function


def try_both(scene: Scene) -> None:
    scene.python("blocking=False").call(BLOCK)
    scene.command(TRY).ends()


def hold_both(scene: Scene) -> tuple[Python, Command]:
    return scene.python().begin(BLOCK).working(), scene.command(RUN).working()


def daily(scene: Scene) -> str:
    """A `once` whose period does not end during the test."""
    schedule = f"'0 {(time.gmtime().tm_hour + 12) % 24} * * *'"
    scene.aliases[schedule] = "'0 3 * * *'"
    return f"once --cron {schedule} backup"


@incident
def busy(scene: Scene) -> None:
    """The first process holds the lock. The others give up, at once or after a wait. Their work does
    not run."""
    scene.server()
    holder = scene.command(RUN).working()
    for settings in ("blocking=False", "block_time=1"):
        scene.python(settings).call('with mutex.acquire("deploy"): work()')
    scene.command(TRY).ends()
    scene.command("run -w 2 deploy -- sh job.sh").ends()
    holder.finish()


@incident
def queued(scene: Scene) -> None:
    """A job waits for a busy lock, gets it, and runs."""
    scene.server()
    holder = scene.command(RUN).working()
    waiter = scene.command(RUN)
    waiter.logs("next")
    holder.finish()
    waiter.working().logs("acquired")
    waiter.finish()


@incident
def foreign_key(scene: Scene) -> None:
    """Another library has left the keys behind, without a TTL. The work does not run."""
    scene.admin(scene.server()).mset({"invoice:7": "token", "deploy": "token"})
    try_both(scene)


@incident
def control_characters(scene: Scene) -> None:
    """A key and its holder's label contain control characters. Two processes find the lock busy. It is
    then released by force, and its holder finishes without it."""
    scene.server()
    key = "a\x1b[2J\nb"
    block = f"with mutex.acquire({key!r}): work()"
    holder = scene.python(r'label="web\x07\r"').begin(block).working()
    scene.python("blocking=False").call(block)
    scene.command(f"run -n '{key}' -- sh job.sh").ends()
    scene.command(f"release --force --yes '{key}'").ends()
    holder.finish()


@incident
def expired(scene: Scene) -> None:
    """The work takes longer than the lock's expiry, and renewal is off. It finishes without the lock."""
    admin = scene.admin(scene.server())
    holder = scene.python(f"expiry={SHORT_LEASE}").begin(BLOCK).working()
    eventually(lambda: not admin.exists("invoice:7"))
    holder.finish()


@incident
def stalled(scene: Scene) -> None:
    """The holder's process is frozen until its lock has expired. Redis is healthy. The work finishes
    without the lock."""
    admin = scene.admin(scene.server())
    holder = scene.python(RENEWED_SHORT_LEASE).begin(BLOCK).working()
    holder.process.send_signal(signal.SIGSTOP)
    eventually(lambda: not admin.exists("invoice:7"))
    holder.process.send_signal(signal.SIGCONT)
    holder.logs("no longer ours")
    holder.finish()


@incident
def stalled_with_long_expiry(scene: Scene) -> None:
    """The holder's process is frozen for longer than longest_lease. Redis is healthy, and the key has
    most of its TTL left. The work finishes without the lock."""
    admin = scene.admin(scene.server())
    scene.urls[0] += f"&longest_lease={SHORT_LEASE}"
    holder = scene.python("expiry=3600, renew=True").begin(BLOCK).working()
    holder.process.send_signal(signal.SIGSTOP)
    admin.set("stall", "", px=int(SHORT_LEASE * 1500))
    eventually(lambda: not admin.exists("stall"))
    holder.process.send_signal(signal.SIGCONT)
    holder.logs("no longer ours")
    holder.finish()


@incident
def hung_job(scene: Scene) -> None:
    """A job hangs until its --max-hold is over, and is terminated."""
    scene.server()
    scene.command(f"run --max-hold {SHORT_LEASE} deploy -- sh job.sh").working().ends()


@incident
def deleted(scene: Scene) -> None:
    """Someone deletes the keys of held locks. The work finishes without them."""
    admin = scene.admin(scene.server())
    holders = hold_both(scene)
    admin.delete("invoice:7", "deploy")
    for holder in holders:
        holder.finish()


@incident
def evicted(scene: Scene) -> None:
    """Redis runs out of memory and evicts held locks. The work finishes without them."""
    admin = scene.admin(scene.server("--maxmemory-policy", "volatile-lru"))
    holders = hold_both(scene)
    admin.config_set("maxmemory", 1)
    eventually(lambda: not admin.dbsize())
    admin.config_set("maxmemory", 0)
    for holder in holders:
        holder.finish()


@incident
def forced_release(scene: Scene) -> None:
    """An operator releases a lock by force. Its job runs until the next renewal, and is terminated."""
    scene.server()
    holder = scene.command(RUN_WITH_SHORT_LEASE).working()
    scene.command("release --force --yes deploy").ends()
    holder.ends()


@incident
def down_at_acquire(scene: Scene) -> None:
    """Redis is down. The work does not run."""
    scene.server().kill()
    try_both(scene)


@incident
def down_at_renewal(scene: Scene) -> None:
    """Redis goes down during the work, and stays down until the lock has expired. The work finishes
    without the lock."""
    server = scene.server()
    holder = scene.python(RENEWED_SHORT_LEASE).begin(BLOCK).working()
    server.kill()
    holder.logs("no longer ours")
    holder.finish()


@incident
def down_at_renewal_of_job(scene: Scene) -> None:
    """Redis goes down during a job, and stays down. The job is terminated before its lock expires."""
    server = scene.server()
    holder = scene.command(RUN_WITH_SHORT_LEASE).working()
    server.kill()
    holder.ends()


@incident
def renewal_recovers(scene: Scene) -> None:
    """Redis rejects writes for a moment, because it lacks a replica. The lock is renewed in time, and
    all the work runs under it."""
    admin = scene.admin(scene.server())
    holder = scene.python(f"expiry={3 * SHORT_LEASE}, renew=True").begin(BLOCK).working()
    admin.config_set("min-replicas-to-write", 1)
    holder.logs("NOREPLICAS")
    admin.config_set("min-replicas-to-write", 0)
    holder.logs("works again")
    holder.finish()


@incident
def down_at_release(scene: Scene) -> None:
    """Redis goes down just before the release. All the work has run under its lock, which will expire."""
    server = scene.server()
    explicit = scene.python().begin('guard = mutex.acquire("stock:42"); work(); guard.release()').working()
    block, command = hold_both(scene)
    server.kill()
    for holder in (explicit, block):
        holder.skips("could not renew")
    for holder in (explicit, block, command):
        holder.finish()


@incident
def down_and_back(scene: Scene) -> None:
    """Redis is down while two processes wait for locks. It returns, and their work runs."""
    server = scene.server()
    server.kill()
    scene.urls[0] += "&after_restart=grant_at_once"
    waiter = scene.python("block_time=600, renew=True").begin(BLOCK)
    leader = scene.command("lead scheduler -- sh job.sh")
    waiter.logs("refused")
    leader.logs("refused")
    server.start()
    waiter.working().logs("available again")
    leader.working().logs("connected")
    leader.logs("acquired")
    waiter.finish()
    leader.finish()


@incident
def frozen(scene: Scene) -> None:
    """Redis freezes after the first process has connected. The work does not run."""
    server = scene.server()
    scene.urls = [url(server.port, reply_timeout=SHORT_LEASE)]
    connected = scene.python("blocking=False").call(USE)
    server.signal("SIGSTOP")
    connected.begin(BLOCK)
    scene.command(TRY).ends()
    connected.ends()


@incident
def restarted_with_data(scene: Scene) -> None:
    """Redis restarts with all its data. The work runs after a pause of one lease."""
    server = scene.server("--appendonly", "yes", "--appendfsync", "always")
    scene.urls[0] += f"&longest_lease={SHORT_LEASE}"
    client = scene.python().call(USE)
    server.kill()
    client.notice_outage()
    server.start()
    client.begin(BLOCK).working().finish()


@incident
def restarted_empty(scene: Scene) -> None:
    """Redis restarts without its data, so new locks are paused for a minute. The work does not run."""
    server = scene.server()
    client = scene.python("blocking=False").call(USE)
    server.kill()
    client.notice_outage()
    server.start()
    client.call(BLOCK)
    scene.command(TRY).ends()
    scene.command("pause").ends()


@incident
def first_start(scene: Scene) -> None:
    """Redis has just started for the first time, or has restarted before these processes did.
    They wait for one lease, although they only try. Then their work runs."""
    server = scene.server(*REMOTE_OPTIONS, young=True)
    scene.aliases[f"{REMOTE_HOST}:{server.port}"] = "10.0.0.1:6379"
    scene.urls = [url(server.port).replace(server.host, REMOTE_HOST) + f"&longest_lease={2 * SHORT_LEASE}"]
    clients = scene.python("blocking=False").begin(BLOCK), scene.command(TRY)
    for client in clients:
        client.working().finish()


@incident
def just_started(scene: Scene) -> None:
    """Redis has just started, and the URL asks for a pause after every start. The work does not run."""
    scene.server(young=True)
    scene.urls[0] += "&after_restart=always_pause&longest_lease=60"
    try_both(scene)


@incident
def full(scene: Scene) -> None:
    """Redis has reached maxmemory, and evicts nothing. The work does not run."""
    scene.server("--maxmemory", "1")
    try_both(scene)


@incident
def replica(scene: Scene) -> None:
    """The URL points to a replica. The work does not run."""
    scene.server("--replicaof", "127.0.0.1", str(free_port()))
    try_both(scene)


@incident
def cut_off(scene: Scene) -> None:
    """The primary stops hearing from both its replicas. The first process finishes its work without
    the lock, and the work of the others does not run."""
    primary = scene.server(*PRIMARY_OPTIONS)
    replicas = add_replicas(primary, scene.server)
    scene.urls = [url(primary.port)]
    holder = scene.python(RENEWED_SHORT_LEASE).begin(BLOCK).working()
    silence(primary, replicas)
    holder.logs("no longer ours")
    holder.finish()
    # The renewals that did not count have prolonged the key.
    admin = scene.admin(primary)
    eventually(lambda: not admin.exists("invoice:7"))
    try_both(scene)


@incident
def wrong_password(scene: Scene) -> None:
    """The password in the URL is wrong. The work does not run."""
    scene.urls = [url(scene.server().port).replace(PASSWORD, f"old-{PASSWORD}")]
    try_both(scene)


@incident
def acl_denies_key(scene: Scene) -> None:
    """The user's ACL does not cover the lock's key. The work does not run."""
    scene.admin(scene.server()).execute_command("ACL", "SETUSER", "app", "resetkeys", "~cache:*", "~redismutex:*")
    try_both(scene)


@incident
def acl_denies_info(scene: Scene) -> None:
    """The user's ACL denies INFO. The work runs under its lock, but a restart would go unnoticed."""
    scene.admin(scene.server()).execute_command("ACL", "SETUSER", "app", "-info")
    for holder in hold_both(scene):
        holder.finish()


@incident
def acl_denies_get(scene: Scene) -> None:
    """Redis restarts, and the user's ACL now denies GET. The work does not run."""
    server = scene.server()
    client = scene.python("blocking=False").call(USE)
    server.kill()
    client.notice_outage()
    server.start()
    scene.admin(server).execute_command("ACL", "SETUSER", "app", "-get")
    client.call(BLOCK)


@incident
def database_before_service(scene: Scene) -> None:
    """A URL of Sentinels has the database before the service. The work does not run."""
    scene.urls = [url(free_port(), "redis+sentinel", "/0/locks")]
    scene.python().call(BLOCK)
    scene.command(RUN).ends()


@incident
def renew_in_url(scene: Scene) -> None:
    """The URL has renew=true, which is a setting of the mutex. The work does not run."""
    scene.urls = [url(free_port()) + "&renew=true"]
    scene.python().call(BLOCK)
    scene.command(RUN).ends()


@incident
def dropped_guard(scene: Scene) -> None:
    """The code does not keep what holds its lock, which is left to expire. The work has one lease."""
    scene.server()
    scene.python().begin('if mutex.try_acquire("invoice:7"): work()').working().finish()
    scene.python().begin('RedisMutex(URL).acquire_lock("stock:42"); work()').working().finish()


@incident
def once_after_success(scene: Scene) -> None:
    """The first host runs a daily job, which succeeds. The second comes during that run, and the third
    after it. Neither runs the job."""
    scene.server()
    line = f"{daily(scene)} -- sh job.sh"
    first = scene.command(line).working()
    scene.command(line).ends()
    first.finish()
    scene.command(line).ends()


@incident
def once_after_failure(scene: Scene) -> None:
    """A daily job fails on the first host. The second does not run it again."""
    scene.server()
    line = f"{daily(scene)} -- sh -c 'exit 3'"
    scene.command(line).ends()
    scene.command(line).ends()


@incident
def doctor_without_persistence(scene: Scene) -> None:
    """Redis is healthy, but saves no data. Most lines with `ok` are left out."""
    scene.server()
    scene.command("doctor").ends(keep=MAIN_LINES_OF_DOCTOR)


@incident
def doctor_with_eviction(scene: Scene) -> None:
    """Redis is set up to evict keys, including locks. Most lines with `ok` are left out."""
    scene.server("--appendonly", "yes", "--maxmemory", "1gb", "--maxmemory-policy", "allkeys-lru")
    scene.command("doctor").ends(keep=MAIN_LINES_OF_DOCTOR)


@incident
def sentinel_primary_down(scene: Scene) -> None:
    """The primary is down, and Sentinel has not yet replaced it. The work does not run."""
    primary = scene.server()
    primary.kill()
    watch = f"sentinel monitor locks 127.0.0.1 {primary.port} 1"
    port = scene.enter_context(running_sentinel(watch, f"sentinel down-after-milliseconds locks {HOUR_MS}"))
    scene.aliases[f"127.0.0.1:{port}"] = "10.0.0.9:26379"
    scene.urls = [url(port, "redis+sentinel", "/locks/0")]
    try_both(scene)


@incident
def cluster_shard_down(scene: Scene) -> None:
    """In a cluster, the primary that has the lock's slot is down. The work does not run."""
    nodes = [scene.server(*NODE_OPTIONS, "--cluster-node-timeout", HOUR_MS) for _ in range(2)]
    form_cluster(nodes)
    nodes[1].kill()
    scene.urls = [url(nodes[0].port, "redis+cluster")]
    try_both(scene)


@incident
def quorum_without_majority(scene: Scene) -> None:
    """Two of a quorum's three servers are down. The work does not run."""
    nodes = [scene.server() for _ in range(3)]
    # The message sorts the servers by their real addresses.
    nodes.sort(key=lambda node: str(node.port))
    scene.aliases = {f"127.0.0.1:{node.port}": f"10.0.0.{number}:6379" for number, node in enumerate(nodes, 1)}
    for node in nodes[1:]:
        node.kill()
    scene.urls = [url(node.port) for node in nodes]
    try_both(scene)
