//! Rounds that alternate between redismutex and a baseline, because a machine's speed drifts.

use serde::{Deserialize, Serialize};
use std::time::Duration;

pub fn median(values: &mut [f64]) -> f64 {
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or(f64::NAN)
}

/// The first and the third quartile.
pub fn quartiles(values: &mut [f64]) -> [f64; 2] {
    values.sort_by(f64::total_cmp);
    [1, 3].map(|part| values.get(values.len() * part / 4).copied().unwrap_or(f64::NAN))
}

/// The times of redismutex and of a baseline over the same rounds.
#[derive(Serialize, Deserialize)]
pub struct PairedTimes {
    /// The median of redismutex, in microseconds.
    pub ours_us: f64,
    /// The median of the baseline, in microseconds.
    pub baseline_us: f64,
    /// The median of the per-round ratios.
    pub ratio: f64,
    /// The quartiles of those ratios.
    pub spread: [f64; 2],
}

impl PairedTimes {
    /// Summarises `rounds`. Each is a pair of microseconds: redismutex, then the baseline.
    pub fn of(rounds: &[(f64, f64)]) -> Self {
        let of =
            |part: fn(&(f64, f64)) -> f64| median(&mut Vec::from_iter(rounds.iter().map(part)));
        let mut ratios = Vec::from_iter(rounds.iter().map(|it| it.0 / it.1));
        let (ratio, spread) = (median(&mut ratios), quartiles(&mut ratios));
        Self { ours_us: of(|it| it.0), baseline_us: of(|it| it.1), ratio, spread }
    }
}

/// Runs `ours` and `baseline` in turn, `rounds` times, after one round of warm-up.
pub fn alternate(
    rounds: usize,
    mut ours: impl FnMut() -> Duration,
    mut baseline: impl FnMut() -> Duration,
) -> PairedTimes {
    let mut times = Vec::new();
    for round in 0..=rounds {
        // Alternate which side goes first.
        let (x, y) = if round % 2 == 0 {
            let x = ours();
            (x, baseline())
        } else {
            let y = baseline();
            (ours(), y)
        };
        times.push((x.as_secs_f64() * 1e6, y.as_secs_f64() * 1e6));
    }
    PairedTimes::of(&times[1..])
}
