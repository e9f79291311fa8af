"""Deployments that meet every requirement of the manual, with the URLs and the tools of their users."""

from __future__ import annotations

import uuid

from diagnoses.tools import Tools
from server_settings.clients import Answer, Client
from server_settings.columns import ACKNOWLEDGED, ALWAYS_PAUSE
from server_settings.rows import ALL_RULES
from support import clusters, deployments
from support.clusters import cluster_command
from support.deployments import SERVICE
from support.nodes import PASSWORD, USER, Loopback, Node
from support.waiting import wait_for

MANUAL = {"maxmemory-policy": "noeviction", "appendonly": "yes", "appendfsync": "always"}
LEASES = "expiry=15&longest_lease=15"
#: With Sentinel and without `acknowledged_by`, the pause needs a margin.
LEASES_WITH_MARGIN = "expiry=15&longest_lease=27"


class Server(deployments.Single):
    """One server, and the base of the other sites."""

    parameters = f"{LEASES}&{ALWAYS_PAUSE}"
    #: One key for each shard.
    keys = ("app:lock",)

    def __init__(self, program, factory, stack):
        super().__init__(Loopback(program, stack, MANUAL, ALL_RULES))
        self.program = program
        self.factory = factory
        self.stack = stack
        self.build()
        wait_for(self.is_ready)
        self.set_parameters(self.parameters)
        self.tools = Tools(self)

    def set_parameters(self, parameters):
        """Sets `client_urls`. They have no password, because the command line takes none as an argument."""
        self.client_urls = [url.rstrip("?") for url in self.urls_for(USER, parameters)]

    def urls_with_password(self):
        return [url.replace("@", f":{PASSWORD}@") for url in self.client_urls]

    def take_locks(self):
        """Tries a free lock at each shard with a new Python client. Returns the first refusal, if any."""
        with Client(self.factory, self.urls_with_password()) as client:
            for key in self.keys:
                # An attempt that has failed may leave its key behind.
                answer, text = client.call("acquire", f"{key}:{uuid.uuid4().hex}", 0)
                if answer != Answer.GRANTED.name:
                    return f"{answer} {text}"
                if error := client.call("release"):
                    return error
        return ""

    def end_pause(self):
        """Saves the wait for the pause of a new server, and returns once locks work."""

        def works():
            self.tools.run("pause", "--end", "--yes")
            return not self.take_locks()

        wait_for(works)


class Quorum(Server, deployments.Quorum):
    def start_primaries(self):
        for _ in range(self.primary_count):
            self.add_voter()

    def add_voter(self):
        """Each voter has an address of its own, as if it had its own host."""
        host = f"127.0.0.{len(self.primaries) + 1}"
        voter = self.new_node(f"bind {' '.join({Node.host, host})}")
        voter.host = host
        self.primaries.append(voter)


class Replicated(Server, deployments.Replicated):
    parameters = f"{LEASES}&{ACKNOWLEDGED}"
    replica_count = 2


class Sentinel(Replicated, deployments.Sentinel):
    sentinel_count = 3
    down_after = 3

    def is_informed(self, sentinel):
        view = sentinel.admin().sentinel_master(SERVICE)
        return (view["num-slaves"], view["num-other-sentinels"]) == (len(self.replicas), len(self.sentinels) - 1)


class SentinelOfThree(Sentinel):
    parameters = f"{LEASES}&acknowledged_by=2"
    replica_count = 3


class SentinelOfOne(Sentinel):
    replica_count = 1


class Unacknowledged(Sentinel):
    lines = (*Sentinel.lines, "min-replicas-to-write 1", "min-replicas-max-lag 1")
    parameters = f"{LEASES_WITH_MARGIN}&{ALWAYS_PAUSE}"


class Cluster(Replicated, deployments.Cluster):
    """One shard with two replicas."""


class PlainServer(Server):
    parameters = ""


class PlainReplicated(Replicated):
    parameters = ""


class PlainSentinel(Sentinel):
    parameters = ""


class PlainCluster(Cluster):
    parameters = ""


class Shards(Server, deployments.Cluster):
    """Three shards without replicas, so that a shard that fails stays down."""

    keys = ("app:{b}", "app:{c}", "app:{a}")
    primary_count = len(keys)
    replica_count = 0

    def build(self):
        super().build()
        for shard, key in enumerate(self.keys):
            assert cluster_command(self.primaries[0], "KEYSLOT", key) in clusters.slots_of(shard, len(self.keys))
