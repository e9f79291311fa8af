//! Fencing tokens.

use std::fmt;

/// A fencing token: a number that grows with every grant of a key.
///
/// Pass the fence to the store that the lock protects, and let the store reject a write with a
/// lower fence than the highest seen. Then a holder that was paused past its lease can do no harm.
///
/// The server takes the greater of the key's last fence plus one and its own time in microseconds.
/// Fences therefore keep growing across restarts, data loss and failovers, as long as server clocks
/// differ by less than the time between two grants.
///
/// ```
/// use redismutex_core::Fence;
///
/// let (highest_seen, ours) = (Fence(1_790_000_000_000_002), Fence(1_790_000_000_000_001));
/// assert!(ours < highest_seen, "the store refuses this write");
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Fence(pub u64);

impl fmt::Display for Fence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl From<Fence> for u64 {
    fn from(fence: Fence) -> Self {
        fence.0
    }
}

/// A plain number. Fences stay below 2^53 until the year 2255, so JavaScript reads them exactly.
#[cfg(feature = "serde")]
impl serde::Serialize for Fence {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(self.0)
    }
}

#[cfg(feature = "serde")]
impl<'de> serde::Deserialize<'de> for Fence {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        u64::deserialize(deserializer).map(Self)
    }
}
