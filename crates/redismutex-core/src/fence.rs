//! Fencing tokens.

use std::fmt;
use std::num::{ParseIntError, TryFromIntError};
use std::str::FromStr;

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

/// For SQL's `BIGINT`. Every fence that a server grants fits, but a parsed one may not.
impl TryFrom<Fence> for i64 {
    type Error = TryFromIntError;

    fn try_from(fence: Fence) -> Result<Self, Self::Error> {
        fence.0.try_into()
    }
}

/// Parses the decimal number that `Display` writes, as in a header or `REDISMUTEX_FENCE`.
impl FromStr for Fence {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(Self)
    }
}

/// A bare number. Fences stay below 2^53 until the year 2255, so JavaScript reads them exactly.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fence_is_parsed_as_it_is_displayed() {
        let fence = Fence(1_790_000_000_000_001);
        assert_eq!(fence.to_string().parse(), Ok(fence));
        for wrong in ["", "-1", "1.5", "None"] {
            assert!(wrong.parse::<Fence>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn fence_becomes_an_i64_without_wrapping() {
        assert_eq!(i64::try_from(Fence((1 << 63) - 1)), Ok(i64::MAX));
        assert!(i64::try_from(Fence(1 << 63)).is_err());
    }
}
