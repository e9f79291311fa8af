//! The addresses of a cluster's nodes, the names that lead to them, and what is left at an address
//! whose server has gone for good.

use crate::plan::UrlHosts;
use crate::world::World;

const FIRST_PORT: usize = 7_000;
/// A node's first address is its index in `World::servers`, and each new one is higher by this.
const ADDRESS_STEP: usize = 100;

/// How an address behaves once its server has gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeadAddress {
    /// Its connections close, and new ones are refused.
    Refusing,
    /// Its connections close, and new ones get no answer.
    Silent,
    /// Its connections stay open, and nothing gets an answer.
    Frozen,
}

impl DeadAddress {
    pub(crate) const KINDS: [Self; 3] = [Self::Refusing, Self::Silent, Self::Frozen];
}

pub(crate) fn host_and_port(server: usize) -> (&'static str, usize) {
    ("cluster", FIRST_PORT + server)
}

pub(crate) fn address_of(server: usize) -> String {
    let (host, port) = host_and_port(server);
    format!("{host}:{port}")
}

pub(crate) fn member_at(address: &str) -> usize {
    let port = address.rsplit(':').next().and_then(|port| port.parse::<usize>().ok());
    port.expect("the address comes from `address_of`") - FIRST_PORT
}

/// The index of the node that has or had `address`.
pub(crate) fn node_at(address: usize) -> usize {
    address % ADDRESS_STEP
}

impl World {
    pub(crate) fn present_address(&self, node: usize) -> usize {
        let moves = self.servers[node].moved_at.iter().filter(|when| **when <= self.now);
        node + moves.count() * ADDRESS_STEP
    }

    /// Whether a connection goes to an address that its node has left.
    pub(crate) fn is_at_former_address(&self, wire: usize) -> bool {
        let wire = &self.wires[wire];
        wire.address.is_some_and(|address| address != self.present_address(wire.server))
    }

    /// How the address of a connection behaves, if its server has gone for good.
    pub(crate) fn dead_address_of(&self, wire: usize) -> Option<DeadAddress> {
        let wire = &self.wires[wire];
        self.dead_addresses.get(&wire.address.unwrap_or(wire.server)).copied()
    }

    /// The address to which a name in a cluster's URL leads at present.
    pub(crate) fn resolve_name(&mut self, name: usize) -> usize {
        let living: Vec<_> = (0..self.plan.peers).filter(|it| self.is_up(*it)).collect();
        let has_choice = self.plan.url_hosts == UrlHosts::OneName && !living.is_empty();
        let node = if has_choice { *self.rng.pick(&living) } else { name };
        self.present_address(node)
    }

    /// Ends all service at the present address of `server`.
    pub(crate) fn abandon_address(&mut self, server: usize, kind: DeadAddress) {
        let address = self.present_address(server);
        self.note(|_| format!("** server {} leaves address {address}: {kind:?}", server + 1));
        self.dead_addresses.insert(address, kind);
        self.disruptions += 1;
        if kind != DeadAddress::Frozen {
            self.close_connections(server);
        }
        for wire in 0..self.wires.len() {
            if self.wires[wire].server == server {
                self.close_at_server(wire);
            }
        }
    }

    /// Gives the cluster node `World::primary` a new address, at which its successor will run.
    pub(crate) fn change_address(&mut self, former: DeadAddress) {
        self.tally.new_addresses += 1;
        self.abandon_address(self.primary, former);
        let now = self.now;
        self.server_mut().moved_at.push(now);
    }

    /// In half of the random failovers, the promoted replica has an address of its own.
    pub(crate) fn change_address_sometimes(&mut self) {
        if self.plan.has_changing_addresses() && self.is_running() && self.rng.chance(0.5) {
            let former = *self.rng.pick(&DeadAddress::KINDS);
            self.change_address(former);
        }
    }
}
