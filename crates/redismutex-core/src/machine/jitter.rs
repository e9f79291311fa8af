//! Jitter for sleeps. Not cryptographically secure.

use std::time::Duration;

/// Keeps acquisitions that started together from retrying together.
#[derive(Debug)]
pub(crate) struct Jitter(u64);

impl Jitter {
    pub(crate) fn new(token: &str, id: u64) -> Self {
        let mix = |state, byte| xorshift(state ^ u64::from(byte));
        Self(token.bytes().fold(id | 1, mix))
    }

    /// A random duration between 75% and 100% of `sleep`.
    pub(crate) fn shorten(&mut self, sleep: Duration) -> Duration {
        sleep - sleep / 4 * self.next_byte() / 256
    }

    /// A random duration between 10% and 100% of `sleep`.
    pub(crate) fn spread(&mut self, sleep: Duration) -> Duration {
        sleep / 10 + sleep * 9 / 10 * self.next_byte() / 256
    }

    fn next_byte(&mut self) -> u32 {
        self.0 = xorshift(self.0);
        u32::from(self.0 as u8)
    }
}

fn xorshift(mut state: u64) -> u64 {
    state ^= state << 13;
    state ^= state >> 7;
    state ^ (state << 17)
}
