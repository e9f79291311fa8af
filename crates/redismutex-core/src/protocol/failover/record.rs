//! The era record, as `era_record.lua` describes it. No other module knows what its digits stand
//! for.

use super::promotion::ADDRESS_MOVE;
use std::time::Duration;

const MICROS_PER_SECOND: u64 = 1_000_000;

/// The kind of the failover pause in an era record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PauseKind {
    /// The pause cannot begin until enough replicas follow the server.
    Unconfirmed,
    /// The pause has begun because grants may be lost. It may be over.
    LostGrants,
    /// The pause is only the wait at a young server, as `young.lua` records it. It may be over.
    YoungWait,
    /// No client knew an earlier replication id, so no grant is known to be lost: no pause.
    Pristine,
}

impl PauseKind {
    /// Reads the stored fields `state` and `since`.
    pub(super) fn parse(state: &str, since: &str) -> Option<Self> {
        match state {
            "0" => Some(Self::Unconfirmed),
            "1" if since.ends_with("999999") => Some(Self::YoungWait),
            "1" => Some(Self::LostGrants),
            "2" => Some(Self::Pristine),
            _ => None,
        }
    }

    /// The stored field `state`.
    pub(super) fn state(self) -> &'static str {
        match self {
            Self::Unconfirmed => "0",
            Self::LostGrants | Self::YoungWait => "1",
            Self::Pristine => "2",
        }
    }

    pub(super) fn has_begun(self) -> bool {
        matches!(self, Self::LostGrants | Self::YoungWait)
    }

    /// Whether the pause accounts for the leases of earlier processes. The other kinds only say
    /// that their writer knew of none.
    pub(crate) fn covers_lost_grants(self) -> bool {
        matches!(self, Self::Unconfirmed | Self::LostGrants)
    }
}

/// The longest lease that a stored length stands for. In stored format 7, one with a leading zero
/// is padded.
fn longest_lease(length: &str) -> Option<Duration> {
    let is_padded = length.len() > 1 && length.starts_with('0');
    let padding = if is_padded { ADDRESS_MOVE } else { Duration::ZERO };
    Duration::from_millis(length.parse().ok()?).checked_sub(padding)
}

/// An era record as it is stored, which may be from before a failover.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EraRecord {
    /// The replication id that clients saw last.
    pub history: String,
    /// The end of the pause, in microseconds by the server's clock.
    over_us: u64,
    /// The start of the pause, likewise.
    since_us: u64,
    /// The longest lease that the pause covers.
    pub longest: Duration,
    /// Why the server pauses, if it does.
    pub kind: PauseKind,
}

impl EraRecord {
    /// `None` if `record` is no era record. Fields after the fifth are ignored.
    pub fn parse(record: &[u8]) -> Option<Self> {
        let record = String::from_utf8_lossy(record);
        let fields: Vec<_> = record.splitn(6, ' ').collect();
        let [history, over, since, length, state, ..] = fields[..] else { return None };
        Some(Self {
            history: history.to_owned(),
            over_us: over.parse().ok()?,
            since_us: since.parse().ok()?,
            longest: longest_lease(length)?,
            kind: PauseKind::parse(state, since)?,
        })
    }

    /// The rest of the failover pause at the server's time `now_us`; `None` if it is over.
    pub fn left(&self, now_us: u64) -> Option<Duration> {
        let left = Duration::from_micros(self.over_us.checked_sub(now_us)?);
        let limit = match self.kind {
            // The pause has no end yet, so it is reported as one longest lease.
            PauseKind::Unconfirmed => self.longest,
            _ => self.longest + ADDRESS_MOVE,
        };
        Some(left.min(limit)).filter(|left| !left.is_zero())
    }

    /// How long before `now_us` the pause began, if it has begun.
    pub(crate) fn pause_age(&self, now_us: u64) -> Option<Duration> {
        let age = Duration::from_micros(now_us.saturating_sub(self.since_us));
        self.kind.has_begun().then_some(age)
    }

    /// Whether a new client has to run `check_era.lua`: the server is in its failover pause, or it
    /// has started after this record was last written.
    ///
    /// `now_us` and `uptime` are the server's time in microseconds and its uptime in seconds.
    /// `history` is its replication id, or empty if unknown.
    pub(crate) fn is_unsettled(&self, now_us: u64, uptime: u64, history: &str) -> bool {
        let started = now_us.saturating_sub(uptime.saturating_mul(MICROS_PER_SECOND));
        // The uptime may be off by a second, so the replication id decides close cases. A new id
        // alone does not prove a restart, because a server that loses its replicas also gets one.
        let started = match history {
            "" => started.saturating_sub(MICROS_PER_SECOND),
            _ if history == self.history => 0,
            _ => started.saturating_add(MICROS_PER_SECOND),
        };
        self.left(now_us).is_some() || self.since_us < started
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = MICROS_PER_SECOND;
    const START: u64 = 1_790_000_000 * SECOND;

    /// The record of a server that paused for three seconds when it was started.
    fn record(started: u64) -> EraRecord {
        let text = format!("{:040x} {} {started} 3000 1", 1, started + 3 * SECOND);
        EraRecord::parse(text.as_bytes()).unwrap()
    }

    #[test]
    fn new_client_asks_a_server_that_has_restarted_with_old_data() {
        let (record, now) = (record(START), START + 60 * SECOND);
        let [same, new] = [1, 2].map(|history| format!("{history:040x}"));
        for history in ["", &new] {
            let asks = |now, uptime| record.is_unsettled(now, uptime, history);
            assert!(asks(now, 2), "started since");
            assert!(!asks(now, 62), "it only has a new history");
            assert!(asks(START + SECOND, 1), "it pauses");
        }
        assert!(!record.is_unsettled(now, 60, &same), "its pause is over");
        assert!(!record.is_unsettled(now, 60, ""), "its pause is over");
        assert_eq!(EraRecord::parse(b"something else"), None);
    }

    #[test]
    fn unknown_fields_are_ignored() {
        let plain = EraRecord::parse(b"a 2 1 7000 1").unwrap();
        assert_eq!(EraRecord::parse(b"a 2 1 7000 1 new=1 name=\xff"), Some(plain));
        assert_eq!(EraRecord::parse(b"a 2 1 7000 1new"), None);
    }

    #[test]
    fn only_a_begun_pause_can_be_the_wait_at_a_young_server() {
        use PauseKind::*;
        let kinds = |since| ["0", "1", "2"].map(|state| PauseKind::parse(state, since).unwrap());
        assert_eq!(kinds("1999999"), [Unconfirmed, YoungWait, Pristine]);
        assert_eq!(kinds("2000000"), [Unconfirmed, LostGrants, Pristine]);
        assert_eq!(kinds("1999999").map(PauseKind::state), ["0", "1", "2"]);
    }

    #[test]
    fn padded_length_stands_for_the_longest_lease() {
        let longest = |length| EraRecord::parse(format!("a 2 1 {length} 1").as_bytes()).unwrap();
        let seconds = ["17000", "017000", "0"].map(|it| longest(it).longest.as_secs());
        assert_eq!(seconds, [17, 7, 0]);
    }

    #[test]
    fn new_client_asks_a_server_that_has_restarted_twice_within_a_second() {
        let (record, now) = (record(START), START + 60 * SECOND);
        assert!(record.is_unsettled(now, 60, &format!("{:040x}", 2)));
    }
}
