//! The table of unequal leases: each order of a raise, a fault and a rival, with the scripts of the
//! last release and with today's. The judge excuses nothing here.

use super::{AGEING, LONG, SHORT, Topology, plan};
use crate::cases::scenes::both;
use crate::cases::scenes::restarts::{KEY, OTHER, finish};
use crate::clients::worker::Worker;
use crate::plan::{Fleet, Plan};
use crate::run::play;
use crate::run::shrink::promise;
use crate::time::{SECOND, ms};
use crate::world::World;
use crate::world::isolation::LookUp;
use crate::world::splits::Split;

/// How the server loses the holder's lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// A single server restarts from a snapshot that was taken just before the grant.
    Crash,
    /// The primary restarts without data.
    EmptyRestart,
    /// The replicas fall silent just before the grant, and one of them is promoted.
    SilentReplicas,
    /// As that, but the primary sees its links close, as when a replica is promoted by hand.
    ClosedLinks,
}

/// When the holder's family first had a lease of its length.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Raise {
    Old,
    /// With the lock that is lost.
    New,
}

/// A client that has the holder's lease in another family. It lengthens the last release's pause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Neighbour {
    None,
    /// It holds nothing at the fault.
    Idle,
    Holding,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Holder {
    Renews,
    /// Its process runs, and sends no request for the lock.
    HasLeaked,
    HasEnded,
}

/// One combination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnequalCell {
    pub topology: Topology,
    pub fault: Fault,
    pub raise: Raise,
    neighbour: Neighbour,
    /// Whether an earlier failure has left an era record with the length of its pause.
    has_failed_before: bool,
    holder: Holder,
    /// Whether the rival has used the server before the fault.
    knew_server: bool,
}

impl UnequalCell {
    pub fn all() -> Vec<Self> {
        let of_replicas = [Fault::EmptyRestart, Fault::SilentReplicas, Fault::ClosedLinks];
        let faults = [
            (Topology::Single, &[Fault::Crash, Fault::EmptyRestart][..]),
            (Topology::OneAddress, &of_replicas),
            (Topology::Sentinel, &of_replicas),
        ];
        let mut cells = Vec::new();
        for (topology, faults) in faults {
            for &fault in faults {
                for raise in [Raise::Old, Raise::New] {
                    cells.extend(Self::all_of(topology, fault, raise));
                }
            }
        }
        cells
    }

    fn all_of(topology: Topology, fault: Fault, raise: Raise) -> Vec<Self> {
        let mut cells = Vec::new();
        for neighbour in [Neighbour::None, Neighbour::Idle, Neighbour::Holding] {
            for holder in [Holder::Renews, Holder::HasLeaked, Holder::HasEnded] {
                for (has_failed_before, knew_server) in
                    [(false, false), (false, true), (true, false), (true, true)]
                {
                    cells.push(Self {
                        topology,
                        fault,
                        raise,
                        neighbour,
                        has_failed_before,
                        holder,
                        knew_server,
                    });
                }
            }
        }
        cells
    }

    /// Whether the cell has two holders, if all clients run the last release's scripts or none
    /// does.
    ///
    /// # Errors
    /// The verdict, if the run has broken another promise.
    pub fn has_two_holders(self, is_released: bool) -> Result<bool, String> {
        let plan = plan(self.topology, None);
        let plan = Plan { fleet: Fleet { is_all_released: is_released, ..plan.fleet }, ..plan };
        match play(plan, |workers| self.play(workers)).verdict {
            None => Ok(false),
            Some(verdict) if promise(&verdict) == "P15" => Ok(true),
            Some(verdict) => Err(verdict),
        }
    }

    async fn play(self, workers: [Worker; 3]) {
        let [holder, rival, neighbour] = &workers;
        self.make_past(&workers).await;
        let long = match self.neighbour {
            Neighbour::Holding => neighbour.guards(OTHER, LONG, SHORT).await,
            Neighbour::None | Neighbour::Idle => None,
        };
        // The holder is connected, and the replicas have all that.
        holder.passes(KEY, SHORT).await;
        neighbour.rests(ms(100)).await;
        let file = holder.with(|world| world.snapshot());
        holder.with(|world| self.cut_off_replicas(world));
        let holds = async {
            if self.holder == Holder::Renews {
                return holder.guards(KEY, LONG, ms(0)).await;
            }
            holder.leaks(KEY, LONG).await;
            if self.holder == Holder::HasEnded {
                holder.goes();
            }
            None
        };
        let competes = async {
            neighbour.rests(ms(700)).await;
            neighbour.with(|world| match self.fault {
                Fault::Crash => world.fall_back_to(file),
                Fault::EmptyRestart => world.restart_empty(),
                Fault::SilentReplicas | Fault::ClosedLinks => {}
            });
            neighbour.rests(ms(5_000)).await;
            rival.releases(rival.takes(KEY, SHORT, ms(40_000)).await).await;
        };
        let (held, ()) = both(holds, competes).await;
        holder.releases(held).await;
        neighbour.releases(long).await;
        finish(&workers, None).await;
    }

    async fn make_past(self, [holder, rival, neighbour]: &[Worker; 3]) {
        let neighbours_lease = if self.neighbour == Neighbour::None { SHORT } else { LONG };
        neighbour.passes(OTHER, neighbours_lease).await;
        if self.has_failed_before {
            neighbour.with(World::restart_empty);
            neighbour.passes(OTHER, neighbours_lease).await;
            neighbour.rests(AGEING).await;
        }
        if self.raise == Raise::Old {
            holder.passes(KEY, LONG).await;
        }
        if self.knew_server {
            rival.passes(KEY, SHORT).await;
        }
        neighbour.rests(AGEING).await;
    }

    /// Parts the primary from its replicas. Every client reaches all servers.
    fn cut_off_replicas(self, world: &mut World) {
        if !matches!(self.fault, Fault::SilentReplicas | Fault::ClosedLinks) {
            return;
        }
        let split = Split {
            spares_clients: true,
            resets_links: self.fault == Fault::ClosedLinks,
            failover: world.now + 3 * SECOND,
            ..world.split_of(&[world.primary], 20 * SECOND)
        };
        match self.topology {
            Topology::OneAddress => world.isolate(split, 0, LookUp::Moves { cache: 0 }),
            Topology::Single | Topology::Sentinel | Topology::Cluster => world.begin_split(split),
        }
    }
}
