//! Hosts that vanish, as when they lose power.

use crate::world::World;
use crate::world::client::ConnectionPhase;

impl World {
    /// Ends a process without a sign to the server, which keeps its subscriptions for good.
    pub(crate) fn vanish(&mut self, process: usize) -> usize {
        self.note(|_| format!("** the host of p{process} vanishes"));
        for wire in self.wires_of(process) {
            self.lose_all(wire);
            // `crash` tells the server only of connections that are open.
            self.wires[wire].client.phase = ConnectionPhase::Closed;
        }
        self.crash(process)
    }
}
