"""What a scene does to a site.

A change is a function of the site and of the servers that the scene picks. If `doctor` can only
describe the repair, as in "start the replica", the change returns a function that makes it.
"""

from __future__ import annotations

import itertools
import socket

from server_settings.rows import ALL_RULES
from support import clusters
from support.clusters import cluster_command
from support.deployments import SERVICE
from support.nodes import PASSWORD, USER
from support.relay import Relay
from support.waiting import wait_for

#: In seconds. No scene lasts that long.
FOREVER = 3600
CACHE_BYTES = 8 << 20
ENTRY_BYTES = 16 << 10


def nothing(site, nodes):
    pass


def together(*changes):
    def change(site, nodes):
        repairs = [repair for it in changes if (repair := it(site, nodes))]
        return (lambda: [repair() for repair in repairs]) if repairs else None

    return change


def at(pick, change):
    """Applies `change` to other servers than those of the scene."""
    return lambda site, nodes: change(site, pick(site))


def command(*words, repair=()):
    def change(site, nodes):
        def send(words):
            for node in nodes:
                node.admin().execute_command(*words)

        send(words)
        return (lambda: send(repair)) if repair else None

    return change


def config(name, value, repair=None):
    return command("CONFIG SET", name, value, repair=() if repair is None else ("CONFIG SET", name, repair))


def sentinel_set(name, value):
    return command("SENTINEL", "SET", SERVICE, name, value)


def acl(rules, user=USER):
    return command("ACL", "SETUSER", user, *rules.split())


def acl_with_repair(rules, user=USER):
    repair = f"reset on {f'>{PASSWORD}' if user == USER else 'nopass'} {ALL_RULES}"
    return command("ACL", "SETUSER", user, *rules.split(), repair=("ACL", "SETUSER", user, *repair.split()))


other_password = together(acl_with_repair("resetpass >another"), command("CLIENT", "KILL", "USER", USER))
apply_no_writes = command("CLIENT", "PAUSE", 1000 * FOREVER, "WRITE", repair=("CLIENT", "UNPAUSE"))


def url(parameters):
    return lambda site, nodes: site.set_parameters(parameters)


def urls(rewrite, repair=False):
    """`rewrite` gets the site and its URLs, and returns the new ones."""

    def change(site, nodes):
        before = site.client_urls
        site.client_urls = rewrite(site, before)
        return (lambda: setattr(site, "client_urls", before)) if repair else None

    return change


def kill(site, nodes):
    for node in nodes:
        node.kill()
    return lambda: [node.start() for node in nodes]


def hang(site, nodes):
    for node in nodes:
        node.signal("SIGSTOP")
    return lambda: [node.signal("SIGCONT") for node in nodes]


def fail_to_save(site, nodes):
    """A folder is in the way of the snapshot, which stops writes as a full disk does."""
    (node,) = nodes
    obstacle = node.data / "dump.rdb"

    def save(status):
        node.admin().bgsave()
        wait_for(lambda: node.admin().info("persistence")["rdb_last_bgsave_status"] == status)

    def repair():
        obstacle.rmdir()
        save("ok")

    obstacle.mkdir()
    node.admin().config_set("save", f"{FOREVER} 1")
    save("err")
    return repair


def fill_cache(site, nodes):
    """The server evicts entries of a cache to make room for each write."""
    (node,) = nodes
    admin = node.admin()
    admin.config_set("maxmemory", CACHE_BYTES)
    admin.config_set("maxmemory-policy", "volatile-lru")
    entries = [f"cache:{number}" for number in range(CACHE_BYTES // ENTRY_BYTES)]
    for entry in entries:
        admin.set(entry, bytes(ENTRY_BYTES), ex=FOREVER)
    assert admin.info("stats")["evicted_keys"]
    return lambda: admin.delete(*entries)


def start_backup(site, nodes):
    """A backup asks for the data with SYNC, so the primary lists it among its replicas."""
    (node,) = nodes
    backup = site.stack.enter_context(socket.create_connection((node.host, node.port)))
    backup.sendall(b"SYNC\r\n")
    wait_for(lambda: node.admin().info("replication")["connected_slaves"] > len(site.replicas))


def replicate_voter(site, nodes):
    """The first voter of a quorum gets two replicas."""
    site.primaries[0].admin().config_set("repl-diskless-sync-delay", 0)
    site.add_replica()
    site.add_replica()
    wait_for(site.is_ready)


def drop_slots(site, nodes):
    (owner,) = nodes
    slots = clusters.slots_of(site.primaries.index(owner), len(site.primaries))
    for node in [owner, *(it for it in site.primaries if it is not owner)]:
        cluster_command(node, "DELSLOTSRANGE", slots[0], slots[-1])

    def repair():
        cluster_command(owner, "ADDSLOTSRANGE", slots[0], slots[-1])
        wait_for(lambda: all(map(clusters.is_ready, site.primaries)))

    return repair


def restart_empty(site, nodes):
    """Begins a pause that outlasts the scene, because the clients' new URL asks for a long one."""
    site.set_parameters(site.parameters.replace("longest_lease=15", "longest_lease=600"))
    site.take_locks()
    kill(site, nodes)()
    wait_for(site.is_ready)
    return site.end_pause


def replace(site, nodes):
    """A new host takes the place of one replica or Sentinel, and nobody runs SENTINEL RESET."""
    (old,) = nodes
    old.kill()
    if old in site.replicas:
        site.replicas.remove(old)
        site.add_replica()
        count = "num-slaves"
    else:
        site.sentinels.remove(old)
        site.sentinels.append(site.new_sentinel())
        site.set_parameters(site.parameters)
        count = "num-other-sentinels"
    wait_for(lambda: site.sentinels[0].admin().sentinel_master(SERVICE)[count] == 3)
    wait_for(site.replicas_follow)


def add_voter(site, nodes):
    def add():
        site.add_voter()
        site.set_parameters(site.parameters)
        site.end_pause()

    add()
    return add


def add_foreign_node(site, nodes):
    """The URL also names a node of another cluster."""
    foreign = site.new_node()
    clusters.form_cluster([foreign])
    return urls(lambda _, own: [own[0].replace("?", f",{foreign.address}?")], repair=True)(site, nodes)


class Balancer(Relay):
    """Sends each new connection to the next of `nodes`."""

    def __init__(self, nodes):
        super().__init__(nodes[0].port)
        self._nodes = itertools.cycle(nodes)

    def _dial(self):
        node = next(self._nodes)
        return socket.create_connection((node.host, node.port))


def spread_over_two_servers(site, nodes):
    """The URL names a balancer, which also leads to an independent server."""
    (own,) = site.primaries
    other = site.new_node()

    def name(address):
        return urls(lambda _, before: [before[0].replace(own.address, address)], repair=True)(site, nodes)

    restore = name(other.address)
    site.end_pause()
    restore()
    return name(f"127.0.0.1:{site.stack.enter_context(Balancer([own, other])).port}")


def spare_replica(site, nodes):
    """Changes nothing, because the site lacks a replica from the start."""

    def repair():
        site.add_replica()
        wait_for(site.is_ready)

    return repair
