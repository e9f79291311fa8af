"""The rows. Each event leaves its deployment healthy for a new client.

An event may `yield` a check, which then runs in the middle of the fault.
"""

from __future__ import annotations

import functools
import itertools
import re
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Callable

from redis.crc import key_slot

from support.clusters import SLOT_COUNT, add_replica, cluster_command, fail_over, form_cluster, slots_of

from . import judge
from .network import Node, Stranger
from .settings import PORT, TAGS, USER
from .sites import Address, Cluster, Cluster3, Quorum, Sentinel

ALL = (Address, Sentinel, Cluster, Quorum)


@dataclass
class Row:
    topology: type
    play: Callable
    # What happens before the clients start.
    before: Callable | None = None
    # Whether the outage is so much shorter than a lease that every holder has to outlast it.
    keeps_locks: bool = False
    tls: bool = False
    valkey: bool = False


ROWS: dict[str, Row] = {}


def event(*topologies, how=(None,), **traits):
    """Adds the row `[valkey+][tls+]topology/event[:how]` for each topology and each `how`."""

    def add(play):
        prefix = "".join(f"{trait}+" for trait in ("valkey", "tls") if traits.get(trait))
        for topology, variant in itertools.product(topologies, how):
            name = f"{prefix}{topology.__name__.lower()}/{play.__name__}"
            if variant:
                ROWS[f"{name}:{variant}"] = Row(topology, functools.partial(play, how=variant), **traits)
            else:
                ROWS[name] = Row(topology, play, **traits)
        return play

    return add


def ask_each(nodes, *words):
    for node in nodes:
        node.ask(*words)


def close_connections(nodes):
    ask_each(nodes, "CLIENT", "KILL", "USER", USER)


@event(Cluster, keeps_locks=True)
def nothing(site):
    """The control."""


# Servers are replaced.


@event(Address, Cluster, how=("silent", "frozen"), keeps_locks=True)
@event(Sentinel, how=("silent", "frozen"))
@event(Cluster, how=("refusing", "mute"), keeps_locks=True)
@event(Quorum, how=("frozen",), keeps_locks=True)
@event(Address, Cluster, how=("mute",), tls=True, keeps_locks=True)
@event(Sentinel, how=("frozen",), tls=True)
@event(Cluster, how=("silent",), valkey=True, keeps_locks=True)
@event(Sentinel, how=("silent",), valkey=True)
def primary_dies(site, how):
    site.replace_primary(lambda old: old.stop(how))
    if isinstance(site, Quorum):
        # Now the new server is needed.
        site.primaries[1].stop()


@event(Sentinel, how=("silent",))
@event(Cluster, Cluster3, Quorum, how=("silent",), keeps_locks=True)
@event(Cluster, how=("refusing",), keeps_locks=True)
@event(Cluster, how=("silent",), keeps_locks=True, tls=True)
@event(Cluster, how=("silent",), keeps_locks=True, valkey=True)
def rollout(site, how):
    site.roll(how)


@event(Address, keeps_locks=True)
@event(Address, valkey=True, tls=True, keeps_locks=True)
def primary_is_demoted(site):
    old = site.replace_primary(lambda old: None)
    old.ask("REPLICAOF", site.primaries[0].host, PORT)


@event(Cluster, before=Cluster.announce_names, keeps_locks=True)
@event(Cluster, before=Cluster.announce_names, valkey=True, tls=True, keeps_locks=True)
def successor_takes_the_name(site):
    """The former primary keeps its connections, and redirects them to the name that it had."""
    old = site.primaries[0]
    name = site.announced_names[0]
    new = site.new_node()
    new.announce(name)
    add_replica(new, old, site.primaries)
    fail_over(new)
    site.network.point(name, new)
    site.give_name(old)
    site.primaries[0] = new
    site.refresh_names()
    # A holder that has stayed at the former primary loses its lock in this time.
    time.sleep(site.lease)


@event(Address)
def old_primary_lacks_replicas(site):
    """Clients stay at a primary that may recover, until the operator does what their error says."""
    old = site.replace_primary(lambda old: old.ask("CONFIG", "SET", "min-replicas-to-write", 1))
    time.sleep(4)
    old.ask("REPLICAOF", site.primaries[0].host, PORT)


@event(Address, keeps_locks=True)
def name_moves_and_old_server_works(site):
    site.build()


@event(Cluster)
@event(Quorum, keeps_locks=True)
def addresses_swap(site):
    hosts = [node.host for node in site.primaries]
    moves = dict(zip(hosts, hosts[1:] + hosts[:1]))
    site.stop_all()
    for node in site.primaries:
        # Helm charts mend this file before a start.
        for file in Path(node.dir).glob("nodes.conf"):
            file.write_text(re.sub(r"127\.[\d.]+", lambda old: moves[old[0]], file.read_text()))
        node.host = moves[node.host]
        node.start()
    site.refresh_names()


@event(Address, Quorum, how=("refusing",), keeps_locks=True)
@event(Cluster3, how=("refusing",))
@event(Cluster, how=("silent",))
@event(Sentinel, how=("silent",), before=Sentinel.switch_over)
def rebuilt_elsewhere(site, how):
    site.stop_all(how)
    site.build()


# Faults pass.


@event(*ALL)
def passing_faults(site):
    """SCRIPT FLUSH, CLIENT KILL, maxclients, a full memory and a failing DNS, one after the other."""
    for _ in range(3):
        ask_each(site.primaries, "SCRIPT", "FLUSH")
        time.sleep(0.3)
        close_connections(site.primaries)
    for setting, bad, good in (("maxclients", 1, 1000), ("maxmemory", 1, 0)):
        ask_each(site.voters(), "CONFIG", "SET", setting, bad)
        close_connections(site.voters())
        time.sleep(1.5)
        ask_each(site.voters(), "CONFIG", "SET", setting, good)
    site.point_names([])
    close_connections(site.primaries)
    time.sleep(2)
    site.refresh_names()


@event(*ALL)
def login_refused_for_a_while(site):
    ask_each(site.voters(), "ACL", "SETUSER", USER, "off")
    close_connections(site.voters())
    time.sleep(3)
    ask_each(site.voters(), "ACL", "SETUSER", USER, "on")


@event(Cluster)
def others_refuse_the_login_during_a_restart(site):
    ours, *others = site.primaries
    ask_each(others, "ACL", "SETUSER", USER, "off")
    ours.stop()
    time.sleep(2)
    ours.start()
    ask_each(others, "ACL", "SETUSER", USER, "on")


@event(Address, keeps_locks=True)
def acl_too_narrow_for_a_while(site):
    ask_each(site.voters(), "ACL", "SETUSER", USER, "resetkeys", "~{*")
    time.sleep(3)
    ask_each(site.voters(), "ACL", "SETUSER", USER, "allkeys")


@event(Cluster, Quorum)
def all_freeze_for_a_while(site):
    """For longer than `reply_timeout`, so the clients give up on every address."""
    site.stop_all("frozen")
    time.sleep(8)
    for node in site.primaries:
        node.thaw()


@event(Address, Cluster, tls=True)
def restart_with_a_new_authority(site):
    site.stop_all("silent")
    site.network.issue_certificates()
    time.sleep(2)
    for node in site.primaries:
        node.start()


@event(Cluster, keeps_locks=True)
def one_node_is_at_maxclients_and_another_is_dead(site):
    ours, dead, _ = site.primaries
    optional_calls = judge.OptionalCalls(site)
    dead.stop()
    ours.ask("CONFIG", "SET", "maxclients", 1)
    yield optional_calls.check
    ours.ask("CONFIG", "SET", "maxclients", 1000)
    dead.start()


# An address or a name leads to another deployment.


@event(Cluster, how=("other_password", "other_cluster", "empty_node"), keeps_locks=True)
@event(Sentinel, how=("other_password",))
def old_address_is_reused(site, how):
    old = site.replace_primary(Node.stop)
    time.sleep(2)
    if how == "other_password":
        Stranger(site.network, host=old.host, password="another")
    else:
        stranger = site.new_node(kind=Stranger, host=old.host)
        if how == "other_cluster":
            cluster_command(stranger, "ADDSLOTS", *range(SLOT_COUNT))


@event(Cluster, Cluster3, how=("connections_close", "primary_dies"), keeps_locks=True)
@event(Cluster, how=("connections_stay",), keeps_locks=True)
@event(Cluster, how=("nodes_are_slow",))
def name_leads_to_a_foreign_cluster(site, how):
    """For good, while our cluster lives."""
    stranger = site.new_node(kind=Stranger)
    form_cluster([stranger])
    site.network.point(site.abandon_names()[0], stranger)
    if how == "connections_close":
        close_connections(site.primaries)
    if how == "nodes_are_slow":
        # The stranger answers first, but our nodes still answer within every timeout.
        close_connections(site.primaries)
        for node in site.primaries:
            node.stop("frozen")
        time.sleep(1.2)
        for node in site.primaries:
            node.thaw()
    if how == "primary_dies":
        site.replace_primary(Node.stop)


# A cluster changes its shape.


@event(Cluster, keeps_locks=True)
def slot_moves_away_and_back(site):
    for source, target in itertools.permutations(site.primaries[:2]):
        site.move_slots(source, target, [key_slot(TAGS[0].encode())])
        time.sleep(2)


@event(Cluster)
def scale_in(site):
    old = site.primaries.pop(0)
    site.move_slots(old, site.primaries[0], slots_of(0, len(TAGS)))
    site.await_agreement()
    site.forget(cluster_command(old, "MYID"))
    old.stop("silent")


@event(Cluster, keeps_locks=True)
def other_shards_are_replaced_and_connections_break(site):
    for index in (1, 2):
        site.replace_primary(lambda old: old.stop("silent"), index)
    close_connections(site.primaries)


@event(Cluster3, before=Cluster3.list_addresses)
def two_seeds_are_gone_and_connections_break(site):
    site.abandon_names()
    for index in (1, 2):
        site.replace_primary(Node.stop, index)
    close_connections(site.primaries[:1])


@event(Cluster, keeps_locks=True)
def only_seed_is_gone(site):
    site.abandon_names()
    site.replace_primary(Node.stop)


# Sentinels act, or fail.


@event(Sentinel, keeps_locks=True)
def planned_switch(site):
    site.switch_over()


@event(Sentinel, before=Sentinel.switch_over)
def sentinels_lose_their_state_before_a_failover(site):
    for sentinel in site.sentinels:
        sentinel.stop()
    site.start_sentinels()
    site.refresh_names()
    site.replace_primary(lambda old: old.stop("frozen"))


@event(Sentinel, how=("silent", "mute"), keeps_locks=True)
def two_sentinels_are_away(site, how):
    for sentinel in site.sentinels[:2]:
        sentinel.stop(how)
    yield judge.check_open_files
    for sentinel in site.sentinels[:2]:
        sentinel.start()
    site.refresh_names()
