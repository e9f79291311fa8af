"""The columns: the URLs of docs/operations, each with the fewest servers that it works with.

No server fails over, so one replica, one Sentinel and one shard are enough.
"""

from __future__ import annotations

from dataclasses import dataclass

from server_settings.rows import Subject
from support.deployments import Cluster, Quorum, Replicated, Sentinel, Single

ALWAYS_PAUSE = "after_restart=always_pause"
ACKNOWLEDGED = "acknowledged_by=1"


class OneShard(Cluster):
    """A cluster that its clients take for one server."""

    scheme = "redis"


@dataclass(frozen=True)
class Deployment:
    name: str
    topology: type[Single]
    #: The parameter of the URL besides `expiry` and `longest_lease`.
    protection: str
    #: If it only varies another deployment, the subjects of the rows that can tell the two apart.
    only: tuple[Subject, ...] = tuple(Subject)

    @property
    def lease(self):
        """A lease that outlasts a restart by some seconds, unless the machine is busy."""
        if issubclass(self.topology, Cluster):
            return 6
        return 5 if issubclass(self.topology, Replicated) else 4

    def meets(self, row):
        needed = {Subject.REPLICATION: Replicated, Subject.CLUSTER: Cluster}.get(row.subject, Single)
        return issubclass(self.topology, needed) and row.subject in self.only


DEPLOYMENTS = [
    Deployment("server", Single, ALWAYS_PAUSE),
    Deployment("replicated", Replicated, ACKNOWLEDGED),
    Deployment("sentinel", Sentinel, ACKNOWLEDGED),
    Deployment("cluster", Cluster, ACKNOWLEDGED),
    Deployment("quorum", Quorum, ALWAYS_PAUSE),
    Deployment("replicated-unacknowledged", Replicated, ALWAYS_PAUSE, only=(Subject.REPLICATION, Subject.COMMANDS)),
    Deployment("sentinel-unacknowledged", Sentinel, ALWAYS_PAUSE, only=(Subject.COMMANDS,)),
    Deployment("cluster-unacknowledged", Cluster, ALWAYS_PAUSE, only=(Subject.COMMANDS, Subject.CLUSTER)),
    Deployment("one-shard", OneShard, ACKNOWLEDGED, only=(Subject.CLUSTER,)),
]
