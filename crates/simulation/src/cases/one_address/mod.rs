//! A primary behind one address, whose clients have a plain URL and leases of 7 s.
//!
//! `table.rs` replaces the primary and leaves it running, in every combination of a few
//! circumstances. `ordinary.rs` has the events that must stop no lock. `proof.rs` shows why no
//! proof may end a pause here, and `backlog.rs` why no new replication id may shorten it.

mod backlog;
mod ordinary;
mod proof;
mod table;

pub use backlog::FreedBacklog;
pub use ordinary::play_ordinary_events;
pub use proof::play_proof_behind_address;
pub use table::{Caller, Clients, Links, Name, Partition, Replicas};

use crate::cases::scenes::quiet_plan;
use crate::cases::scenes::restarts::OTHER;
use crate::clients::env::{SimEnv, pause};
use crate::clients::worker::Worker;
use crate::judge::NO_NEEDLESS_STOP;
use crate::mutant::Mutant;
use crate::mutants::one_address::STOPPING;
use crate::plan::{FaultMix, Fleet, Plan};
use crate::run::Outcome;
use crate::run::shrink::promise;
use crate::time::{Nanos, ms};
use crate::world::isolation::FAILOVER_AFTER;
use redismutex_core::engine::{Env as _, HeldLock};
use std::time::Duration;

const LEASE: Duration = ms(7_000);
/// The index of the first primary.
const PRIMARY: usize = 0;

/// The first scene in which `mutant` has its intended effect: two holders or a needless stop.
pub(crate) fn first_failure(mutant: &'static Mutant) -> Option<Outcome> {
    if STOPPING.iter().any(|it| it.name == mutant.name) {
        return play_ordinary_events(Some(mutant)).map(|it| it.1).find(|it| it.verdict.is_some());
    }
    let mut played = Partition::all().into_iter().map(|it| it.play(Some(mutant)));
    played.find(|it| it.verdict.as_deref().map(promise) == Some("P15"))
}

fn plan(replicas: usize, mutant: Option<&'static Mutant>) -> Plan {
    Plan {
        replicas,
        keys: 2,
        is_behind_address: true,
        longest_expiry: LEASE,
        has_fixed_latency: true,
        ends_with_recovery: false,
        fleet: Fleet { has_defaults: true, ..Fleet::default() },
        ..quiet_plan(FaultMix::Failovers, mutant)
    }
}

impl Worker {
    fn true_time(&self) -> Nanos {
        self.with(|world| world.now)
    }

    /// Sleeps until about this true time.
    async fn sleeps_until(&self, when: Nanos) {
        pause(&self.env, Duration::from_nanos(when.saturating_sub(self.true_time()))).await;
    }

    /// Takes a lock if it is free, and releases it. Returns whether it was granted.
    async fn tries(&self, key: usize) -> bool {
        let held = self.takes(key, LEASE, Duration::ZERO).await;
        let is_granted = held.is_some();
        self.releases(held).await;
        is_granted
    }

    fn relies_on(&self, held: Option<&HeldLock<SimEnv>>) -> bool {
        held.is_some_and(|it| it.lease().is_valid(self.env.now()))
    }

    /// Reports a needless stop unless `holds`.
    fn reports_stop_unless(&self, holds: bool, otherwise: &str) {
        if !holds {
            self.env.judge(|judge, world| judge.report(world, NO_NEEDLESS_STOP, otherwise));
        }
    }
}

/// Cuts the primary off `held_for` after the holder's grant, and promotes `successor`. The rival's
/// first request there begins the pause. Returns the holder's lock.
async fn replace_holders_primary(
    holder: &Worker,
    rival: &Worker,
    held_for: Duration,
    successor: usize,
) -> Option<HeldLock<SimEnv>> {
    holder.tries(OTHER).await;
    pause(&holder.env, ms(1_500)).await;
    let held = holder.acquires_for(LEASE, "holder", LEASE).await;
    pause(&holder.env, held_for).await;
    holder.with(proof::isolate_primary);
    pause(&holder.env, Duration::from_nanos(FAILOVER_AFTER)).await;

    holder.with(|world| world.promote(successor));
    rival.tries(OTHER).await;
    pause(&rival.env, ms(200)).await;
    held
}
