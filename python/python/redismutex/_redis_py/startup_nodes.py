"""Lets a native connection read the nodes that a cluster client knows at present."""

from __future__ import annotations

import weakref
from typing import Any

from .address_remap import Address

_by_hosts: weakref.WeakValueDictionary[tuple[Address, ...], StartupNodes] = weakref.WeakValueDictionary()


class StartupNodes:
    """Called when no node answers that the native connection knows.

    A cluster client replaces its startup nodes by the addresses that it discovers, so those in the
    connection's URL may all be gone. Clients with equal hosts share a connection, and so this
    object. It refers to them weakly, because the garbage collector cannot see into a connection.
    """

    def __init__(self, hosts: tuple[Address, ...]) -> None:
        #: The hosts of the URL.
        self.hosts = hosts
        self._clients: weakref.WeakValueDictionary[int, Any] = weakref.WeakValueDictionary()

    @classmethod
    def of(cls, client: Any) -> StartupNodes:
        hosts = addresses_of(client)
        nodes = _by_hosts.setdefault(hosts, cls(hosts))
        nodes._clients[id(client)] = client
        return nodes

    def __call__(self) -> list[Address]:
        clients = [reference() for reference in self._clients.valuerefs()]
        present = [addresses_of(client) for client in clients if client is not None]
        # An idle client still has the hosts of the URL, and must not vouch for them.
        refreshed = [addresses for addresses in present if {*addresses} != {*self.hosts}]
        return [address for addresses in refreshed or present for address in addresses]


def addresses_of(client: Any) -> tuple[Address, ...]:
    # Copied in one step, because another thread may be refreshing them.
    nodes = [*client.nodes_manager.startup_nodes.values()]
    return tuple((str(node.host or "localhost"), int(node.port or 6379)) for node in nodes)
