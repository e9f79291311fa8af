//! Keys that leave a pause early, in fleets with the default settings and unequal leases.
//!
//! Unless a case says otherwise, a holder has [`LONG`] on `KEY`, its rival has [`SHORT`], and the
//! key `OTHER` is of another family.

mod scenes;
mod table;

pub use scenes::play_families;
pub use table::{Fault, Raise, UnequalCell};

use super::scenes::quiet_plan;
use crate::clients::env::{SimEnv, pause};
use crate::clients::worker::Worker;
use crate::judge::Guard;
use crate::mutant::Mutant;
use crate::plan::{FaultMix, Fleet, Plan};
use crate::time::{Nanos, SECOND, ms};
use crate::world::World;
use crate::world::restarts::{Downtime, SurvivingData};
use redismutex_core::engine::{HeldLock, leak};
use redismutex_core::{Settings, Wait};
use redismutex_testkit::SimulatedServer;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

const SHORT: Duration = ms(7_000);
const LONG: Duration = ms(30_000);
/// After this time every pause is over, and a new hash has every declaration.
const AGEING: Duration = ms(75_000);
/// A process that stands for one that has ended is frozen for longer than any lease.
const GONE_FOR: Nanos = 90 * SECOND;
const BRIEF_OUTAGE: Downtime = Downtime { outage: SECOND / 2, loading: 0 };

/// Where the clients find their server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Topology {
    Single,
    OneAddress,
    Sentinel,
    Cluster,
}

fn plan(topology: Topology, mutant: Option<&'static Mutant>) -> Plan {
    let fault_mix = match topology {
        Topology::Single => FaultMix::Restarts,
        Topology::OneAddress | Topology::Sentinel => FaultMix::Failovers,
        Topology::Cluster => FaultMix::Slots,
    };
    Plan {
        keys: 3,
        longest_expiry: ms(60_000),
        has_fixed_latency: true,
        is_behind_address: topology == Topology::OneAddress,
        excuses_nothing: true,
        ends_with_recovery: false,
        fleet: Fleet { has_defaults: true, has_unequal_leases: true, ..Fleet::default() },
        ..quiet_plan(fault_mix, mutant)
    }
}

impl World {
    /// Replaces the primary by a process or a replica that has the data of `file`.
    fn fall_back_to(&mut self, file: SimulatedServer) {
        let old = self.primary;
        if self.plan.fault_mix != FaultMix::Failovers {
            return self.restart_from(file, BRIEF_OUTAGE);
        }
        self.servers.iter().for_each(|replica| replica.load_snapshot(&file));
        self.kill_primary();
        self.promote((old + 1) % self.servers.len());
    }

    fn restart_from(&mut self, file: SimulatedServer, downtime: Downtime) {
        self.close_connections(self.primary);
        self.server_mut().disk = Some(file);
        self.restart_in_place(SurvivingData::OldData, downtime);
    }

    fn kill_primary(&mut self) {
        self.close_connections(self.primary);
        self.end_connections(self.primary);
        self.server_mut().down_until = Nanos::MAX;
    }

    /// Restarts the primary without its data, which its replicas then lose too.
    fn restart_empty(&mut self) {
        self.close_connections(self.primary);
        if self.plan.fault_mix == FaultMix::Failovers {
            self.start_from_disk(SurvivingData::Nothing, BRIEF_OUTAGE);
            self.begin_without_data();
        } else {
            self.restart_in_place(SurvivingData::Nothing, BRIEF_OUTAGE);
        }
    }
}

impl Worker {
    fn now(&self) -> Nanos {
        self.with(|world| world.now)
    }

    async fn rests(&self, time: Duration) {
        pause(&self.env, time).await;
    }

    /// Takes and releases a lock, and returns when it was granted.
    async fn passes(&self, key: usize, lease: Duration) -> Nanos {
        let held = self.takes(key, lease, AGEING).await;
        let granted = if held.is_some() { self.now() } else { Nanos::MAX };
        self.releases(held).await;
        granted
    }

    /// Takes a lock that is renewed, if it is granted within `block_time`.
    async fn guards(
        &self,
        key: usize,
        lease: Duration,
        block_time: Duration,
    ) -> Option<HeldLock<SimEnv>> {
        let settings =
            Settings { wait: Wait::at_most(block_time), expiry: lease, ..Settings::default() };
        let token = self.with(|world| world.new_token("g"));
        let held = self.waits_for(key, &token, &settings).await.ok()?;
        self.env.begin_hold(key, Guard::Engine(held.lease().clone()), None);
        Some(held)
    }

    /// Takes a lock and leaks it, if it is granted at once. The judge relies on its whole lease.
    async fn leaks(&self, key: usize, lease: Duration) {
        let settings = Settings {
            wait: Wait::at_most(Duration::ZERO),
            expiry: lease,
            renew: false,
            ..Settings::default()
        };
        let token = self.with(|world| world.new_token("l"));
        let Ok(held) = self.waits_for(key, &token, &settings).await else { return };
        let lease = held.lease().clone();
        let deadline = Rc::new(Cell::new(Some(lease.deadline())));
        self.env.begin_hold(key, Guard::Token(lease.token.clone(), deadline), None);
        self.env.ends_attempt(key, &lease.token, true);
        leak(held);
    }

    /// Sends nothing more, as a process that has ended.
    fn goes(&self) {
        self.with(|world| world.pause_for(self.env.process, GONE_FOR));
    }
}
