"""The scenes: each requirement of the manual broken by itself, and states with and without locks."""

from __future__ import annotations

import re
from collections.abc import Collection
from dataclasses import dataclass
from typing import Callable

from diagnoses import changes as do
from diagnoses.sites import (
    LEASES,
    LEASES_WITH_MARGIN,
    Cluster,
    PlainCluster,
    PlainReplicated,
    PlainSentinel,
    PlainServer,
    Quorum,
    Replicated,
    Sentinel,
    SentinelOfOne,
    SentinelOfThree,
    Server,
    Shards,
    Unacknowledged,
)
from server_settings.columns import ACKNOWLEDGED, ALWAYS_PAUSE
from server_settings.rows import ERA_KEYS, LEASES_KEY, LOCK_KEYS, MANUAL_COMMANDS

#: The servers that a scene changes. The last of a kind is the easiest to overlook.
PLACES = {
    "": lambda site: [],
    "primary": lambda site: site.primaries[-1:],
    "two primaries": lambda site: site.primaries[-2:],
    "replica": lambda site: site.replicas[-1:],
    "replicas": lambda site: site.replicas,
    "servers": lambda site: site.primaries + site.replicas,
    "Sentinel": lambda site: site.sentinels[-1:],
    "two Sentinels": lambda site: site.sentinels[-2:],
    "Sentinels": lambda site: site.sentinels,
}


@dataclass(frozen=True)
class Scene:
    what: str
    site: type[Server]
    place: str
    change: Callable
    #: A pattern that `doctor` prints on a terminal.
    says: str = ""
    #: The requirement of `doctor` that the scene breaks.
    requirement: str = ""
    #: The other requirements that it cannot keep.
    also: Collection[str] = ()
    #: `doctor` must find no problem.
    is_healthy: bool = False
    #: A terminal shows one row that is no problem, for the second holder that the defaults leave.
    has_remaining_risk: bool = False
    has_locks: bool = True
    #: `doctor` must warn of two holders.
    is_unsafe: bool = False
    #: The cure of `requirement` would stop locks, so `doctor` prints it only after the repair.
    withholds_cure: bool = False
    #: After the change, the replicas die one by one.
    loses_replicas: bool = False
    #: A server hangs, and `doctor` must still end within the time of the health check.
    is_timed: bool = False
    #: A denial says nothing of other users, so the exporter may report that instead of an outage.
    restricts_exporter: bool = False
    #: The manual's limit: `ls` and the exporter do not send WAIT, which their user need not have.
    is_hidden_from_observers: bool = False
    #: The manual's limit: `ls` does not wait for a replica that shows no lag.
    is_hidden_from_ls: bool = False

    @property
    def name(self):
        where = f" at {self.place}" if self.place else ""
        return f"{self.what}{where} | {self.site.__name__}"


def healthy(site, what="healthy", place="", change=do.nothing, **more):
    return Scene(what, site, place, change, is_healthy=True, **more)


def losing_replicas(site, what="healthy", place="", change=do.nothing):
    return Scene(f"replicas are lost after: {what}", site, place, change, loses_replicas=True)


def survived(what, change, says, where, **more):
    """One scene for each site and place in `where`."""
    return [Scene(what, site, place, change, says, **more) for site, place in where]


def outage(*arguments, **more):
    return survived(*arguments, has_locks=False, **more)


def broken(requirement, *arguments, **more):
    return survived(*arguments, requirement=requirement, **more)


def setting(name, value, where, **more):
    return broken(name, f"{name} {value}", do.config(name, value), name, where, **more)


def in_url(requirement, parameters, sites, **more):
    return broken(requirement, parameters, do.url(parameters), "", [(it, "") for it in sites], **more)


def local_in_first_url(site: Server, urls: list[str]) -> list[str]:
    return [urls[0].replace(ALWAYS_PAUSE, "after_restart=local"), *urls[1:]]


def with_second_name(site, urls):
    return [urls[0], urls[0].replace("127.0.0.1", "localhost"), urls[2]]


def without_acknowledgement(site, urls):
    return [url.replace(f"&{ACKNOWLEDGED}", "") for url in urls]


def as_one_server(site, urls):
    return [re.sub(r"\+cluster|,[^?]*", "", urls[0])]


SERVER = (Server, "primary")
VOTER = (Quorum, "primary")
SHARD = (Shards, "primary")
PRIMARY = (Sentinel, "primary")
REPLICA = (Sentinel, "replica")
ONE_SENTINEL = (Sentinel, "Sentinel")
CLUSTER_PRIMARY = (Cluster, "primary")
CLUSTER_REPLICA = (Cluster, "replica")
UNACKNOWLEDGED = [(Unacknowledged, "primary"), (Unacknowledged, "replica")]
MAJORITY = (Quorum, "two primaries")

MANUAL_ACL = do.acl(f"resetkeys {LOCK_KEYS} {ERA_KEYS} {LEASES_KEY} resetchannels &redismutex:* {MANUAL_COMMANDS}")
EVICTS = do.together(do.config("maxmemory", "1gb"), do.config("maxmemory-policy", "volatile-lru"))
FULL = do.config("maxmemory", 1, repair=0)
MINORITY = f"{LEASES_WITH_MARGIN}&{ACKNOWLEDGED}"
PLAIN_URL = do.urls(without_acknowledgement, repair=True)
NO_WATCH = f"{LEASES}&acknowledged_by=0"
NO_MIN_REPLICAS = do.config("min-replicas-to-write", 0)
NO_OWN_KEYS = do.acl(f"resetkeys {LOCK_KEYS}")
BOTH_COMMANDS = "SENTINEL MASTER or SENTINEL SENTINELS"

HEALTHY = [
    *map(healthy, (Server, Quorum, Replicated, Sentinel, SentinelOfThree, Unacknowledged, Cluster, Shards)),
    *map(healthy, (PlainServer, PlainSentinel, PlainCluster)),
    healthy(PlainReplicated, says="with 2 replicas.*second holder.*acknowledged_by=1", has_remaining_risk=True),
    healthy(Replicated, "a backup", "primary", do.start_backup),
    healthy(Sentinel, "a backup", "primary", do.start_backup),
    healthy(Server, "leases alone", "", do.url(LEASES)),
    healthy(Sentinel, "the manual's ACL", "servers", MANUAL_ACL),
    healthy(Cluster, "the manual's ACL", "servers", MANUAL_ACL),
]

# fmt: off
REQUIREMENTS = [
    *broken("maxmemory-policy", "eviction", EVICTS, "volatile-lru",
            [SERVER, VOTER, PRIMARY, REPLICA, CLUSTER_REPLICA, (Replicated, "replica")], is_unsafe=True),
    *setting("maxmemory-policy", "volatile-lru", [SERVER], is_unsafe=True),
    *broken("maxmemory-policy", "a full cache", do.fill_cache, "nearly full", [SERVER], is_unsafe=True,
            withholds_cure=True),
    *setting("appendonly", "no", [SERVER, VOTER, (Replicated, "primary")]),
    *setting("appendfsync", "everysec", [SERVER, VOTER]),
    *setting("no-appendfsync-on-rewrite", "yes", [SERVER, VOTER]),
    *setting("replica-read-only", "no", [PRIMARY, REPLICA], is_unsafe=True),
    *setting("replica-priority", 200, [PRIMARY, REPLICA], is_unsafe=True),
    *setting("repl-backlog-ttl", 5, [PRIMARY, REPLICA], is_unsafe=True),
    *setting("min-replicas-to-write", 0, UNACKNOWLEDGED, is_unsafe=True),
    *broken("min-replicas-to-write", "both replicas dead, and min-replicas-to-write 0",
            do.together(NO_MIN_REPLICAS, do.at(PLACES["replicas"], do.kill)), "too few replicas",
            [(Unacknowledged, "primary")], is_unsafe=True, withholds_cure=True, also={"listed-replicas"}),
    *setting("min-replicas-max-lag", 60, UNACKNOWLEDGED, is_unsafe=True),
    *setting("cluster-node-timeout", 15000, [CLUSTER_PRIMARY, CLUSTER_REPLICA]),
    *setting("cluster-require-full-coverage", "yes", [SHARD, CLUSTER_REPLICA]),
    *broken("down-after-milliseconds", "down-after-milliseconds 30000",
            do.sentinel_set("down-after-milliseconds", 30000), "30000", [ONE_SENTINEL, (Sentinel, "Sentinels")]),
    *broken("down-after-milliseconds", "down-after-milliseconds 1000",
            do.sentinel_set("down-after-milliseconds", 1000), "1000", [(PlainSentinel, "Sentinels")],
            is_unsafe=True),
    *in_url("lease", f"expiry=4&longest_lease=15&{ACKNOWLEDGED}", [Sentinel, Cluster]),
    *in_url("protection", f"{LEASES}&after_restart=local", [Server, Quorum], is_unsafe=True),
    *in_url("protection", f"{LEASES}&after_failover=grant_at_once", [Server], is_unsafe=True),
    *broken("protection", "after_restart=local in the first URL", do.urls(local_in_first_url), "", [(Quorum, "")],
            is_unsafe=True),
    *in_url("margin", f"{LEASES}&{ALWAYS_PAUSE}", [Unacknowledged], is_unsafe=True),
    *in_url("margin", f"longest_lease=27&{ALWAYS_PAUSE}", [Unacknowledged], is_unsafe=True),
    *in_url("majority", NO_WATCH, [Replicated], is_unsafe=True),
    *broken("majority", "a voter with replicas", do.replicate_voter, "acknowledged_by=0", [(Quorum, "")],
            is_unsafe=True),
    *in_url("majority", MINORITY, [SentinelOfThree], is_unsafe=True),
    *broken("majority", f"{ACKNOWLEDGED}, and dead", do.together(do.url(MINORITY), do.kill),
            "", [(SentinelOfThree, "replica")], is_unsafe=True, also={"listed-replicas"}),
    *broken("spare-replica", "one replica", do.spare_replica, "replica", [(SentinelOfOne, "")]),
    *broken("listed-replicas", "dead", do.kill, "", [REPLICA, CLUSTER_REPLICA, (PlainSentinel, "replicas")]),
    *broken("listed-replicas", "a new host", do.replace, "SENTINEL RESET", [(Unacknowledged, "replica")]),
    *broken("listed-sentinels", "a new host", do.replace, "SENTINEL RESET", [ONE_SENTINEL]),
    *broken("sentinels", "dead", do.kill, "", [(Sentinel, "two Sentinels")]),
    *broken("sentinels", "no SENTINEL MASTER", do.acl_with_repair("-sentinel|master", "default"), "",
            [ONE_SENTINEL, (Sentinel, "Sentinels")]),
    *broken("sentinels", "no SENTINEL MASTER", do.acl("-sentinel|master", "default"), BOTH_COMMANDS,
            [(PlainSentinel, "Sentinels")], is_unsafe=True),
    *broken("sentinels", "no SENTINEL SENTINELS", do.acl("-sentinel|sentinels", "default"), BOTH_COMMANDS,
            [(PlainSentinel, "Sentinels")], is_unsafe=True),
    *broken("acl", "no own keys", NO_OWN_KEYS, "era", [SERVER, REPLICA]),
    *broken("acl", "no scripts", do.acl("-@scripting"), "", [REPLICA]),
    *broken("acl", "no WAIT", do.acl("-wait"), "", [REPLICA]),
    *broken("acl", "no INFO", do.acl("-info"), "INFO", [REPLICA], is_unsafe=True),
    *broken("visible-restarts", "no INFO", do.acl("-info"), "INFO", [SERVER, VOTER], is_unsafe=True, also={"acl"}),
    *broken("one-cluster", "a foreign node", do.add_foreign_node, "", [(Shards, "")], is_unsafe=True),
    *broken("one-server", "a balancer", do.spread_over_two_servers, "run ids", [(Server, "")], is_unsafe=True),
    *broken("odd-quorum", "four voters", do.add_voter, "odd", [(Quorum, "")]),
]

STATES = [
    *outage("full", FULL, "OOM|memory", [SERVER, PRIMARY, SHARD, MAJORITY]),
    *survived("full", FULL, "OOM|memory", [VOTER]),
    *outage("full without scripts", do.together(FULL, do.acl("-@scripting")), "", [SERVER],
            restricts_exporter=True),
    *outage("no disk", do.fail_to_save, "MISCONF|disk", [SERVER, SHARD]),
    *outage("maxclients", do.config("maxclients", 1, repair=1000), "clients", [SERVER]),
    *outage("dead", do.kill, "replica", [(Replicated, "replicas"), (Sentinel, "replicas"), (Cluster, "replicas")]),
    *outage("min-replicas-to-write 3", do.config("min-replicas-to-write", 3, repair=1), "(?i)replicas",
            [(Unacknowledged, "primary")]),
    *outage("no writes applied", do.apply_no_writes, "replica", [(Replicated, "replicas"), (Sentinel, "replicas")],
            is_hidden_from_ls=True),
    *survived("no writes applied", do.apply_no_writes, "", [REPLICA]),
    *outage("no WAIT", do.acl("-wait"), "(?i)wait", [PRIMARY], is_hidden_from_observers=True),
    *survived("no SCAN", do.acl("-scan"), r"\+scan", [SERVER]),
    *outage("no keys", do.acl("resetkeys ~other:*"), "~app", [SERVER], restricts_exporter=True),
    *outage("no slots", do.drop_slots, "slot", [SHARD]),
    *outage("unconfirmed", do.together(do.kill, do.at(PLACES["replica"], do.kill)), "(?i)confirm|sentinel",
            [(Unacknowledged, "two Sentinels")]),
    *outage("a pause", do.restart_empty, "pause", [SERVER, SHARD, MAJORITY]),
    *survived("a pause", do.restart_empty, "pause", [VOTER]),
    *outage("a pause beside a dead voter",
            do.together(do.restart_empty, do.at(lambda site: site.primaries[:1], do.kill)), "pause", [VOTER]),
    *outage("dead", do.kill, "", [SERVER, SHARD, MAJORITY, (Sentinel, "Sentinels")]),
    *survived("dead", do.kill, "", [VOTER, ONE_SENTINEL]),
    *outage("hung", do.hang, "", [SERVER, SHARD, (Replicated, "replicas")], is_timed=True),
    *survived("hung", do.hang, "", [VOTER, REPLICA, ONE_SENTINEL, CLUSTER_REPLICA], is_timed=True),
    *outage("a plain URL, and hung", do.together(PLAIN_URL, do.hang), "cut off from 2 replicas.*pause --end",
            [(Replicated, "replicas")], is_timed=True),
    *survived("a plain URL, and hung", do.together(PLAIN_URL, do.hang), "", [(Replicated, "replica")]),
    *survived("a plain URL, and dead", do.together(PLAIN_URL, do.kill), "", [(Replicated, "replicas")]),
    *outage("another password", do.other_password, "", [MAJORITY]),
    *survived("another password", do.other_password, "WRONGPASS|password|login", [VOTER, REPLICA]),
    *outage("a voter with two names, and dead", do.together(do.urls(with_second_name, repair=True), do.kill), "",
            [VOTER]),
    *outage("redis://", do.urls(as_one_server, repair=True), r"redis\+cluster", [(Shards, "")]),
]
# fmt: on

LOSSES = [
    *map(losing_replicas, (PlainReplicated, PlainSentinel, PlainCluster, Replicated)),
    losing_replicas(Replicated, NO_WATCH, "", do.url(NO_WATCH)),
    losing_replicas(SentinelOfThree, MINORITY, "", do.url(MINORITY)),
    losing_replicas(Unacknowledged, "min-replicas-to-write 0", "servers", NO_MIN_REPLICAS),
    losing_replicas(Quorum, "a voter with replicas", "", do.replicate_voter),
]

SCENES = [*HEALTHY, *LOSSES, *REQUIREMENTS, *STATES]
