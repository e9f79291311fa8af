//! Scenes in which a server that denies something restarts without a failover, under a frozen
//! holder. Each URL asks for safety, and the judge excuses nothing.
//!
//! The scenes cross each denial with seven set-ups whose URL has `always_pause` or
//! `acknowledged_by`, and with an empty and a clean restart under a frozen holder. An old and a new
//! client must both wait out the lease, and must find a lock busy that the server has kept. The
//! tests also demand that the scenes, and the seeds of each topology, reach the fallback and the
//! wait.

use super::{LONGEST, both, quiet_plan};
use crate::clients::env::pause;
use crate::clients::worker::Worker;
use crate::mutant::Mutant;
use crate::plan::{Denials, FaultMix, Fleet, Plan};
use crate::run::{Outcome, play};
use crate::time::{MILLISECOND, SECOND, ms};
use crate::world::World;
use crate::world::restarts::{Downtime, SurvivingData};
use redismutex_core::engine::AcquireError;
use redismutex_core::{Settings, Wait};
use redismutex_testkit::Denial;
use std::time::Duration;

/// Longer than a pause, and than the wait for a young server.
const PATIENCE: Duration = ms(10_000);
const DOWNTIME: Downtime = Downtime { outage: 100 * MILLISECOND, loading: 0 };

/// The servers of a scene, and the setting by which its URL asks for safety.
#[derive(Clone, Copy, Debug)]
enum Setup {
    AlwaysPause(FaultMix),
    Acknowledged(FaultMix),
    AcknowledgedBehindAddress,
}

impl Setup {
    const ALL: [Self; 7] = [
        Self::AlwaysPause(FaultMix::Restarts),
        Self::AlwaysPause(FaultMix::Quorum),
        Self::AlwaysPause(FaultMix::Failovers),
        Self::AlwaysPause(FaultMix::Slots),
        Self::Acknowledged(FaultMix::Failovers),
        Self::Acknowledged(FaultMix::Slots),
        Self::AcknowledgedBehindAddress,
    ];

    fn plan(self, denial: Denial, mutant: Option<&'static Mutant>) -> Plan {
        let fault_mix = match self {
            Self::AlwaysPause(fault_mix) | Self::Acknowledged(fault_mix) => fault_mix,
            Self::AcknowledgedBehindAddress => FaultMix::Failovers,
        };
        let always_pauses = matches!(self, Self::AlwaysPause(_));
        Plan {
            denials: Some(Denials { denial, interval: None }),
            fleet: Fleet { always_pauses, ..Fleet::default() },
            acknowledged_by: u32::from(!always_pauses),
            is_behind_address: matches!(self, Self::AcknowledgedBehindAddress),
            has_fixed_latency: true,
            excuses_nothing: true,
            ..quiet_plan(fault_mix, mutant)
        }
    }
}

/// Plays an empty and a clean restart with `denial` on each set-up. Returns the name and the
/// outcome of each scene.
pub fn play_denial(denial: Denial, mutant: Option<&'static Mutant>) -> Vec<(String, Outcome)> {
    let mut played = Vec::new();
    for setup in Setup::ALL {
        for kept in [SurvivingData::Nothing, SurvivingData::All] {
            let outcome = play(setup.plan(denial, mutant), |it| restarts(it, kept));
            played.push((format!("{denial:?}, {setup:?}, {kept:?} is kept"), outcome));
        }
    }
    played
}

/// A client that knew the server and a new one both want the holder's lock.
async fn restarts([holder, old, new]: [Worker; 3], kept: SurvivingData) {
    pause(&old.env, PATIENCE).await;
    old.must_get("before").await;
    let held = holder.acquires("holder", PATIENCE).await;
    assert!(held.is_some(), "a free lock was refused before the restart");
    // A quorum's grant returns before the last vote is cast.
    pause(&old.env, ms(10)).await;
    holder.with(|world| {
        world.pause_for(holder.env.process, 20 * SECOND);
        world.restart_servers_of_lock(kept);
    });
    pause(&old.env, ms(500)).await;
    if kept == SurvivingData::All {
        both(old.must_find_busy("old try"), new.must_find_busy("new try")).await;
    }
    both(old.must_get("old"), new.must_get("new")).await;
    holder.finishes(held).await;
    old.finishes(None).await;
    new.finishes(None).await;
}

impl World {
    fn restart_servers_of_lock(&mut self, kept: SurvivingData) {
        let servers = match self.plan.fault_mix {
            FaultMix::Quorum => (0..self.plan.peers).collect(),
            FaultMix::Slots => vec![self.owner_of(self.keys[0].slot())],
            _ => vec![self.primary],
        };
        for server in servers {
            self.primary = server;
            self.close_connections(server);
            if self.plan.peers > 0 {
                self.restart_in_place(kept, DOWNTIME);
                continue;
            }
            self.restart_after(DOWNTIME);
            match kept {
                SurvivingData::Nothing => self.begin_without_data(),
                _ => self.begin_history(),
            }
        }
    }
}

impl Worker {
    /// Waits for the lock. The judge notices if it comes too early.
    async fn must_get(&self, token: &str) {
        let held = self.acquires(token, PATIENCE).await;
        if held.is_none() {
            let text = format!("{token} was refused a free lock");
            self.env.judge(|judge, world| judge.report(world, "P10 (every pause ends)", &text));
        }
        self.releases(held).await;
    }

    /// Tries the held lock. After any other answer than "busy", optional work would run beside it.
    async fn must_find_busy(&self, token: &str) {
        let settings = Settings {
            wait: Wait::at_most(Duration::ZERO),
            expiry: LONGEST,
            ..Settings::default()
        };
        let env = &self.env;
        let error = self.waits_for(0, token, &settings).await.err();
        if !matches!(error, Some(AcquireError::Busy { .. })) {
            let text = format!("a try of p{} ended with {error:?}", env.process);
            env.judge(|judge, world| judge.report(world, "P15 (a held lock is busy)", &text));
        }
    }
}
