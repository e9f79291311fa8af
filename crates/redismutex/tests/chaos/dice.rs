//! Random numbers that by default have a new seed, so that each run tries other faults.

use redismutex_testkit::Rng;
use redismutex_testkit::history::now_ns;

/// Xorshift.
pub(crate) struct Dice(u64);

impl Dice {
    pub(crate) fn new() -> Self {
        Self(now_ns() ^ (u64::from(std::process::id()) << 32) | 1)
    }

    pub(crate) fn seeded(seed: u64) -> Self {
        Self(Rng::new(seed).number() | 1)
    }

    pub(crate) fn below(&mut self, end: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % end.max(1)
    }

    pub(crate) fn pick<'a, T>(&mut self, among: &'a [T]) -> &'a T {
        &among[self.below(among.len() as u64) as usize]
    }
}
