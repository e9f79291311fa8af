"""The real servers behind the address of one service, and what its provider does to them."""

from __future__ import annotations

import contextlib
import time

from services.dialect import Dialect
from services.facts import Form
from services.front import Front
from support import clusters
from support.clusters import cluster_command
from support.nodes import PASSWORD, USER, Node
from support.servers import follows, free_port, promoted
from support.waiting import wait_for


class Imitation:
    def __init__(self, service, replica_count, program, stack):
        self.service = service
        self.is_cluster = service.form is Form.CLUSTER
        self.nodes = []
        for number in range(replica_count + 1):
            self.nodes.append(Node(program.binary, self._lines(number, replica_count + 1)))
            stack.callback(self.nodes[-1].end)
        self.primary = self.nodes[0]
        if self.is_cluster:
            clusters.form_cluster([self.primary])
            for count, node in enumerate(self.replicas, 1):
                clusters.add_replica(node, self.primary, self.nodes[:count])
        self.heal()
        dialect = Dialect(service)
        self.front = stack.enter_context(Front(self.primary.port, dialect))
        dialect.port = self.front.port
        # Only a cluster lets its clients reach each server.
        members = self.nodes if self.is_cluster else []
        self.node_fronts = {it: stack.enter_context(Front(it.port, dialect)) for it in members}
        for node in self.nodes:
            dialect.public_ports[node.port] = self.node_fronts[node].port if self.is_cluster else free_port()

    def _lines(self, number, count):
        """Each server replicates as a user of its own, so that one of them can be cut off."""
        return [
            *(f"user {it} on >{PASSWORD} ~* &* +@all" for it in [USER, *(f"node{at}" for at in range(count))]),
            *(f"masteruser node{number}", f"masterauth {PASSWORD}", "repl-diskless-sync-delay 0"),
            *("maxmemory 100mb", f"maxmemory-policy {self.service.policy}"),
            *(["cluster-enabled yes", "cluster-node-timeout 5000"] if self.is_cluster else []),
        ]

    @property
    def replicas(self):
        return [it for it in self.nodes if it is not self.primary]

    def stop_eviction(self):
        for node in self.nodes:
            node.lines.append("maxmemory-policy noeviction")
            node.admin().config_set("maxmemory-policy", "noeviction")

    def heal(self):
        """Starts the servers that are down, and waits until all replicas follow the primary."""
        for number, node in enumerate(self.nodes):
            if node.process.poll() is not None:
                node.start()
            self.primary.admin().execute_command("ACL", "SETUSER", f"node{number}", "on")
        self._lead_replicas(self.replicas)
        wait_for(self._is_whole)

    def _lead_replicas(self, replicas):
        for node in [] if self.is_cluster else replicas:
            node.admin().replicaof(Node.host, self.primary.port)

    def _is_whole(self):
        info = self.primary.admin().info("replication")
        states = [info.get(f"slave{at}", {}).get("state") for at in range(len(self.replicas))]
        is_replicated = set(states) <= {"online"} and all(follows(it.admin()) for it in self.replicas)
        return is_replicated and (not self.is_cluster or all(map(clusters.is_ready, self.nodes)))

    def cut_off_heir(self):
        """The replica that will be promoted gets no more writes."""
        user = f"node{self.nodes.index(self.replicas[0])}"
        self.primary.admin().execute_command("ACL", "SETUSER", user, "off")
        self.primary.admin().execute_command("CLIENT", "KILL", "USER", user)

    def await_heir(self):
        def offset(node):
            return node.admin().info("replication")["master_repl_offset"]

        written = offset(self.primary)
        wait_for(lambda: offset(self.replicas[0]) >= written)

    @contextlib.contextmanager
    def outage(self, seconds):
        end = time.monotonic() + seconds
        for front in [self.front, *self.node_fronts.values()] if seconds else []:
            front.suspend()
        yield
        time.sleep(max(0, end - time.monotonic()))
        self.front.resume(self.primary.port)
        for node, front in self.node_fronts.items():
            front.resume(node.port)

    def _promote_heir(self, takes_over):
        heir = self.replicas[0]
        if not self.is_cluster:
            heir.admin().replicaof("NO", "ONE")
        elif takes_over:
            cluster_command(heir, "FAILOVER", "TAKEOVER")
        else:
            clusters.fail_over(heir)
        wait_for(lambda: promoted(heir.admin()))
        self.primary = heir
        self._lead_replicas([it for it in self.replicas if it.process.poll() is None])

    def maintain(self, seconds):
        """Loses no data. Unless a spare came first, the old primary then stays away until `heal`."""
        old = self.primary
        with self.outage(seconds):
            if self.replicas:
                self.await_heir()
                self._promote_heir(takes_over=False)
            else:
                old.admin().save()
                old.kill()
                old.lines.append(f"dir {old.data}")
                old.start()
                old.lines.pop()
        if old is not self.primary and not self.service.adds_spare_first:
            old.kill()

    def fail_over(self, seconds):
        if self.service.is_durable:
            self.await_heir()
        with self.outage(seconds):
            self.primary.kill()
            self._promote_heir(takes_over=True)

    def move_address(self):
        """Promotes a replica. The old primary runs on, and is not told."""
        self.await_heir()
        self.primary = self.replicas[0]
        self.primary.admin().replicaof("NO", "ONE")
        self.front.resume(self.primary.port)

    def lose_all(self, seconds):
        with self.outage(seconds):
            for node in self.nodes:
                node.kill()
            for node in [self.primary, *self.replicas]:
                node.start()
            self._lead_replicas(self.replicas)
