//! A scene in which a lease is only a few round trips long.

use super::quiet_plan;
use crate::clients::env::pause;
use crate::clients::worker::Worker;
use crate::judge::Guard;
use crate::plan::{FaultMix, Plan};
use crate::run::play;
use crate::time::ms;
use redismutex_core::engine::{Env as _, release};
use redismutex_core::machine::ReleaseOutcome;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// What became of a lock that was held over a slow link.
#[derive(Debug)]
pub struct SlowHold {
    /// Whether the guard was valid until its release.
    pub is_kept: bool,
    pub is_released: bool,
    /// The connections that were opened before the release.
    pub connections: usize,
}

/// Holds a lock with `expiry` for `time`, while every message takes exactly `one_way`.
///
/// # Errors
/// The run broke a promise, or the lock was not acquired.
pub fn hold_over_slow_link(
    one_way: Duration,
    expiry: Duration,
    time: Duration,
) -> Result<SlowHold, String> {
    let quiet = quiet_plan(FaultMix::Calm, None);
    let plan = Plan { latency: one_way, has_fixed_latency: true, longest_expiry: expiry, ..quiet };
    let result = Rc::new(Cell::new(None));
    let kept = result.clone();
    let outcome = play(plan, |[holder, second, third]| async move {
        kept.set(holds(&holder, expiry, time).await);
        for worker in [holder, second, third] {
            worker.finishes(None).await;
        }
    });
    outcome.verdict.map_or_else(|| result.take().ok_or_else(|| "no lock".to_owned()), Err)
}

async fn holds(holder: &Worker, expiry: Duration, time: Duration) -> Option<SlowHold> {
    let held = holder.acquires_for(expiry, "holder", ms(8_000)).await?;
    pause(&holder.env, time).await;
    let is_kept = held.lease().is_valid(holder.env.now());
    let connections = holder.with(|world| world.wires.len());
    holder.env.begin_release(&Guard::Engine(held.lease().clone()));
    let is_released = release(Box::new(held)).await == ReleaseOutcome::Released;
    Some(SlowHold { is_kept, is_released, connections })
}
