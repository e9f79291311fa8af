"""Builds private servers into a quorum, or into a primary with replicas, Sentinels or a cluster.

A deployment asks its `machines` for each process, by `start_server(*lines)` and
`start_sentinel(*lines)` with the lines of a configuration file. `nodes.Loopback` starts them on
ports of this host, and the table of recovery in a network of its own.
"""

from __future__ import annotations

from support import clusters
from support.servers import follows, promoted
from support.waiting import PATIENCE, wait_for

#: The name under which Sentinels know the primary.
SERVICE = "main"


class Single:
    """One server, and the base of the other topologies. Its clients lock at `primaries`."""

    scheme = "redis"
    #: The lines of each redis.conf. Of two lines for one setting, the later counts.
    lines = ()
    primary_count = 1
    #: The replicas of the first primary.
    replica_count = 0

    def __init__(self, machines):
        self.machines = machines
        self.primaries = []
        self.replicas = []
        self.sentinels = []

    def build(self):
        """Starts new servers, and forgets any earlier ones."""
        self.start_primaries()
        self.replicas = []
        for _ in range(self.replica_count):
            self.add_replica()

    def start_primaries(self):
        self.primaries = [self.new_node() for _ in range(self.primary_count)]

    def new_node(self, *more_lines, **options):
        return self.machines.start_server(*self.lines, *more_lines, **options)

    def new_replica(self, primary):
        replica = self.new_node(f"replicaof {primary.host} {primary.port}")
        wait_for(lambda: follows(replica.admin()))
        return replica

    def add_replica(self):
        self.replicas.append(self.new_replica(self.primaries[0]))

    def replicas_follow(self):
        if not self.replicas:
            return True
        assert not any(promoted(it.admin()) for it in self.replicas), "a replica has taken over"
        info = self.primaries[0].admin().info("replication")
        states = {info.get(f"slave{at}", {}).get("state") for at in range(len(self.replicas))}
        return states == {"online"} and all(follows(it.admin()) for it in self.replicas)

    def is_ready(self):
        """Whether nothing but a pause keeps a client from a free lock."""
        return self.replicas_follow()

    def entry_points(self):
        """The nodes that the clients' URLs name."""
        return self.primaries

    def locations(self, addresses):
        """The host and the path of each URL, for entry points at these `addresses`."""
        return addresses

    def urls_for(self, login, parameters):
        locations = self.locations([node.address for node in self.entry_points()])
        return [f"{self.scheme}://{login}@{location}?{parameters}" for location in locations]


class Quorum(Single):
    primary_count = 3


class Replicated(Single):
    """A primary and its replicas, whose clients know only the primary's address."""

    lines = ("repl-diskless-sync-delay 0",)
    replica_count = 1


class Sentinel(Replicated):
    scheme = "redis+sentinel"
    sentinel_count = 1
    sentinel_lines = ()
    #: In seconds. By default no Sentinel begins a failover.
    down_after = PATIENCE

    def build(self):
        super().build()
        self.start_sentinels()

    def start_sentinels(self):
        self.sentinels = [self.new_sentinel() for _ in range(self.sentinel_count)]

    def new_sentinel(self, *more_lines):
        primary = self.primaries[0]
        majority = self.sentinel_count // 2 + 1
        return self.machines.start_sentinel(
            f"sentinel monitor {SERVICE} {primary.host} {primary.port} {majority}",
            f"sentinel down-after-milliseconds {SERVICE} {round(1000 * self.down_after)}",
            *self.sentinel_lines,
            *more_lines,
        )

    def is_ready(self):
        return super().is_ready() and all(map(self.is_informed, self.sentinels))

    def is_informed(self, sentinel):
        known = sentinel.admin().sentinel_master(SERVICE)["runid"]
        return str(known) == str(self.primaries[0].admin().info("server")["run_id"])

    def entry_points(self):
        return self.sentinels

    def locations(self, addresses):
        return [f"{','.join(addresses)}/{SERVICE}"]


class Cluster(Replicated):
    scheme = "redis+cluster"
    lines = (
        *Replicated.lines,
        "cluster-enabled yes",
        "cluster-node-timeout 3000",
        "cluster-require-full-coverage no",
    )

    def start_primaries(self):
        super().start_primaries()
        clusters.form_cluster(self.primaries, wait=wait_for)

    def new_replica(self, primary):
        replica = self.new_node()
        clusters.add_replica(replica, primary, self.primaries, wait=wait_for)
        return replica

    def is_down(self):
        return not all(map(clusters.is_ready, self.primaries))

    def is_ready(self):
        return super().is_ready() and not self.is_down()

    def locations(self, addresses):
        return [",".join(addresses)]
