//! Checks that the need for a confirmed primary stops no lock while only one host is away (P10).

use super::Judge;
use crate::world::World;

pub(crate) const ONE_DEAD_HOST: &str = "P10 (one dead host stops no lock)";

impl Judge {
    /// The Sentinels did not confirm the server of `wire`, so a reply on it does not count.
    pub(crate) fn on_unconfirmed(&mut self, world: &World, wire: usize) {
        let (process, server) = (world.wires[wire].process, world.wires[wire].server);
        let dead_hosts = world.servers.iter().filter(|it| it.down_until > world.now).count();
        let split = world.split.as_ref();
        let is_apart = split.is_some_and(|it| it.misleads(process) || it.servers.contains(&server));
        if server == world.primary && world.is_up(server) && dead_hosts <= 1 && !is_apart {
            let text = format!("no Sentinel confirms the primary to p{process}");
            self.report(world, ONE_DEAD_HOST, &text);
        }
    }
}
