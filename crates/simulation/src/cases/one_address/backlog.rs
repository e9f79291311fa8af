//! A promoted server frees its backlog during its pause, while the former primary still runs.
//!
//! That gives it a new replication id and clears `master_replid2`, the sign of its promotion. The
//! pause has to outlast the move of the address all the same.

use super::{plan, replace_holders_primary};
use crate::cases::scenes::restarts::{KEY, finish};
use crate::clients::env::pause;
use crate::clients::worker::Worker;
use crate::plan::{Fleet, Plan};
use crate::run::{Outcome, play};
use crate::time::{SECOND, ms};
use crate::world::World;
use std::time::Duration;

/// The replica that replaces the primary in the partition.
const SUCCESSOR: usize = 1;
/// With this seed, the rival is the one that runs the released scripts of a mixed fleet.
const SEED: u64 = 4;

/// The circumstances of the scene.
#[derive(Clone, Copy, Debug)]
pub struct FreedBacklog {
    /// The time from the holder's grant to the partition.
    pub held_for: Duration,
    /// Whether the rival runs the scripts of the last release.
    pub has_released_scripts: bool,
    /// Whether the judge reports two holders even where the manual excuses them.
    pub excuses_nothing: bool,
}

impl FreedBacklog {
    /// Plays the scene.
    pub fn play(self) -> Outcome {
        let Self { held_for, has_released_scripts, excuses_nothing } = self;
        let plain = plan(2, None);
        let fleet = Fleet { has_released_scripts, ..plain.fleet };
        play(Plan { seed: SEED, fleet, excuses_nothing, ..plain }, |it| frees_backlog(it, held_for))
    }
}

async fn frees_backlog(workers: [Worker; 3], held_for: Duration) {
    let [holder, rival, _] = &workers;
    let held = replace_holders_primary(holder, rival, held_for, SUCCESSOR).await;
    rival.with(World::free_backlog);

    let end = rival.true_time() + 15 * SECOND;
    while rival.true_time() < end {
        rival.tries(KEY).await;
        pause(&rival.env, ms(200)).await;
    }
    holder.releases(held).await;
    finish(&workers, None).await;
}
