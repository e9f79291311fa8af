//! Requests to a server that may have forgotten grants, after a failover or a restart without the
//! latest data.

use super::arg::{Arg, FENCE_RETENTION, RawCommand, words};
pub use super::keys::ERA;
use super::lua::{Gate, LuaFile};
use super::{Fault, FaultKind, LockKeys, Value, era_of};
use crate::Fence;
use std::time::Duration;

static SETTLE: LuaFile = LuaFile::new(include_str!("settle.lua"));
static RESTORE: LuaFile = LuaFile::new(include_str!("restore.lua"));

/// The state field of an era record. The value of each variant is its digit in the record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum EraState {
    /// The pause cannot begin until enough replicas follow the server.
    Unconfirmed = b'0',
    /// The pause has begun, and may be over.
    Paused = b'1',
    /// No client knew an earlier history, so no grant is known to be lost and there is no pause.
    Pristine = b'2',
}

/// Whether replicas have to follow a server before its history counts.
#[derive(Clone, Copy, Debug)]
pub enum Confirmed<'a> {
    /// They have no say.
    NotNeeded,
    /// Nobody knows yet.
    NotYet,
    /// Enough of them have what was written to the server in this history.
    By(&'a str),
}

/// What an era record is about.
#[derive(Clone, Copy, Debug)]
pub enum EraScope<'a> {
    /// A server.
    Server,
    /// The primary of a service. Another server may have granted its locks since it started.
    Service,
    /// A server of a cluster, with those of its other slots that may have spoken for it before.
    Shard(&'a [u16]),
    /// A slot of a server that said this of itself.
    Slot(&'a Settling),
    /// The same of the slot that speaks for the server from now on.
    NewHome(&'a Settling),
}

/// Asks the server which history it is in, and has it begin to settle where that is new. `known`:
/// the one that we knew before; empty: none. With an empty `era` nothing is recorded.
pub fn settle(
    era: &[u8],
    longest: Duration,
    known: &str,
    confirmed: Confirmed<'_>,
    scope: EraScope<'_>,
) -> RawCommand {
    let confirmed = match confirmed {
        Confirmed::NotNeeded => "-",
        Confirmed::NotYet => "",
        Confirmed::By(history) => history,
    };
    let mut args = vec![Arg::Millis(longest).to_bytes(), known.into(), confirmed.into()];
    match scope {
        EraScope::Server => {}
        EraScope::Service => args.push(b"service".to_vec()),
        EraScope::Shard(slots) => {
            let records: Vec<_> = slots.iter().copied().map(era_of).collect();
            args.extend([b"shard".to_vec(), records.join(&b' ')]);
        }
        EraScope::Slot(Settling { history, since, state, .. })
        | EraScope::NewHome(Settling { history, since, state, .. }) => {
            args.extend(words(&[history.as_bytes(), since.as_bytes(), &[*state as u8]]));
        }
    }
    if let EraScope::NewHome(_) = scope {
        args.push(b"1".to_vec());
    }
    script("EVAL", SETTLE.source(Gate::Off), (!era.is_empty()).then_some(era).as_slice(), args)
}

/// What a server said of its history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settling {
    /// Its name; empty where this user may not ask for it.
    pub history: String,
    /// For how long the server grants no free lock.
    pub left: Duration,
    /// The longest lease that is waited for.
    pub longest: Duration,
    /// Since when it is in this history, by its own clock, as it writes that.
    pub since: String,
    /// As it stands in the era record.
    pub state: EraState,
}

/// What a server said when it was asked who has what was written to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acknowledged {
    /// How many replicas have it.
    pub replicas: u64,
    /// The history that the server is in; empty: it is a replica.
    pub history: String,
}

impl Acknowledged {
    /// Asks how many replicas have what was written over this connection, waiting for `replicas` of
    /// them until `timeout` is over, and then whether the server still is the primary that it was:
    /// WAIT counts also for what a failover has undone.
    pub fn ask(replicas: u32, timeout: Duration) -> [RawCommand; 2] {
        let timeout = Arg::Millis(timeout.max(Duration::from_millis(1))).to_bytes();
        let wait = [b"WAIT".to_vec(), replicas.to_string().into(), timeout];
        [wait.into(), [b"INFO".to_vec(), b"replication".to_vec()].into()]
    }

    /// Reads the replies to [`ask`](Self::ask).
    ///
    /// # Errors
    /// A reply is missing or makes no sense, or a primary refuses one of the commands.
    pub fn parse(wait: Result<Value, Fault>, info: Result<Value, Fault>) -> Result<Self, Fault> {
        let nonsense = || Fault::unknown("no sense in the replies to WAIT and INFO");
        let info = info?;
        let info = String::from_utf8_lossy(info.bytes().ok_or_else(nonsense)?);
        let field = |name| info_field(&info, name);
        Ok(match field("master_replid:").filter(|_| field("role:") == Some("master")) {
            Some(history) => {
                Self { replicas: wait?.count().ok_or_else(nonsense)?, history: history.into() }
            }
            // A replica refuses WAIT with an error that has no code of its own.
            None => Self { replicas: 0, history: String::new() },
        })
    }
}

/// A field of the reply to INFO; `name` ends with its colon.
pub fn info_field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines().find_map(|line| line.strip_prefix(name)).map(str::trim)
}

impl Settling {
    /// Whether enough replicas have to confirm the history before the server begins to settle.
    pub fn is_unconfirmed(&self) -> bool {
        self.state == EraState::Unconfirmed
    }

    /// Reads the reply to [`settle`].
    pub fn parse(value: &Value) -> Option<Self> {
        let [history, left, longest, since, state] = value.list()? else { return None };
        let text = |value: &Value| String::from_utf8(value.bytes()?.to_vec()).ok();
        let [left, longest] = [left, longest].map(|it| it.count().map(Duration::from_millis));
        let (history, since) = (text(history)?, text(since)?);
        let states = [EraState::Unconfirmed, EraState::Paused, EraState::Pristine];
        let state = states.into_iter().find(|it| state.bytes() == Some(&[*it as u8]))?;
        Some(Self { history, left: left?, longest: longest?, since, state })
    }
}

/// The grant of a valid holder.
#[derive(Clone, Copy, Debug)]
pub struct Grant<'a> {
    /// The lock.
    pub keys: &'a LockKeys,
    /// The holder's owner token.
    pub token: &'a str,
    /// What the holder says of itself.
    pub label: &'a str,
    /// The fencing token.
    pub fence: Fence,
}

/// The part that a server has in a holder's lock.
#[derive(Clone, Copy, Debug)]
pub enum Vote {
    /// It decides alone.
    Sole = 0,
    /// It votes with others, and may lack the lock where they have it.
    OneOfSeveral = 1,
    /// It lacks the lock, and a majority has renewed the lease since: the lock was not released.
    Owed = 2,
}

/// Shows the server a valid holder, which it may have forgotten. `era` and `history`: as in
/// [`settle`], and as the server named it on the same connection before the holder was seen to be
/// valid. The reply is that of a renewal.
///
/// Every holder sends it after a failover, so it is named by its digest, unless the server does not
/// know that.
pub fn restore(
    era: &[u8],
    grant: Grant<'_>,
    expiry: Duration,
    history: &str,
    vote: Vote,
    in_full: bool,
) -> RawCommand {
    let Grant { keys, token, label, fence } = grant;
    let names = [keys.lock.as_bytes(), keys.queue(), keys.seen(), keys.grant(), era, keys.shown()];
    let args = [
        Arg::Bytes(token.as_bytes()),
        Arg::Millis(expiry),
        Arg::Owner { token, label },
        Arg::Millis(expiry + FENCE_RETENTION),
        Arg::Number(fence.0),
        Arg::Bytes(history.as_bytes()),
        Arg::Number(vote as u64),
    ];
    let args = args.iter().map(Arg::to_bytes).collect();
    match in_full {
        true => script("EVAL", RESTORE.source(Gate::Off), &names, args),
        false => script("EVALSHA", RESTORE.digest(Gate::Off), &names, args),
    }
}

/// Makes the script of [`restore`] known to a server.
pub fn load() -> RawCommand {
    words(&[b"SCRIPT", b"LOAD", RESTORE.source(Gate::Off).as_bytes()])
}

/// A lease does not count, for a failover may undo it.
pub fn unacknowledged(replicas: u64, needed: u32) -> Fault {
    let message = format!(
        "{replicas} of the {needed} replicas that acknowledged_by asks for have the lease, so a failover may undo it"
    );
    Fault { kind: FaultKind::Unknown, code: "UNACKNOWLEDGED".into(), message }
}

/// The server does not even begin to settle.
pub fn unconfirmed(replicas: u64, needed: u32) -> Fault {
    let message = format!(
        "{replicas} of the {needed} replicas that acknowledged_by asks for follow this server, which may have forgotten \
         grants: it grants none until they do"
    );
    Fault { kind: FaultKind::Refusing, code: "SETTLING".into(), message }
}

fn script(command: &str, script: &str, keys: &[&[u8]], args: Vec<Vec<u8>>) -> RawCommand {
    let mut words = vec![command.into(), script.into(), keys.len().to_string().into()];
    words.extend(keys.iter().map(|key| key.to_vec()));
    words.extend(args);
    words
}

/// For how long a server settles, by its era record and its time in microseconds.
pub fn left(record: &[u8], now_us: u64) -> Option<Duration> {
    let mut words = std::str::from_utf8(record).ok()?.split(' ').skip(1);
    let (over, _, longest) = (words.next()?, words.next()?, words.next()?.parse().ok()?);
    let left = Duration::from_micros(over.parse::<u64>().ok()?.checked_sub(now_us)?);
    // Before enough replicas follow the server, the pause has not even begun.
    Some(left.min(Duration::from_millis(longest))).filter(|left| !left.is_zero())
}

/// Whether a client that is new to a server has to ask for its history: the server settles, or it
/// was started after the era record was written, and nobody has asked since.
///
/// `now_us` and `uptime` are the server's time in microseconds and its uptime in seconds. `history`
/// is the one that it is in; empty: unknown.
pub fn may_have_forgotten(record: &[u8], now_us: u64, uptime: u64, history: &str) -> bool {
    let since = std::str::from_utf8(record).ok().and_then(|it| it.split(' ').nth(2)?.parse().ok());
    let started = now_us.saturating_sub(uptime.saturating_mul(1_000_000));
    // The uptime may be a second too long or too short. A server that has only lost its replicas
    // has a new history, too, but was not started.
    let started = match history {
        "" => started.saturating_sub(1_000_000),
        _ if record.starts_with(history.as_bytes()) => 0,
        _ => started.saturating_add(1_000_000),
    };
    left(record, now_us).is_some() || since.is_some_and(|since: u64| since < started)
}

/// Why a free lock is not granted.
pub fn fault(left: Duration) -> Fault {
    let seconds = left.as_secs_f64();
    let message = format!("settling for {seconds:.1} s more: the server may have forgotten grants");
    Fault { kind: FaultKind::Refusing, code: "SETTLING".into(), message }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;
    const START: u64 = 1_790_000_000 * SECOND;

    /// The record of a server that settled for three seconds when it was started.
    fn record(started: u64) -> String {
        format!("{:040x} {} {started} 3000 1", 1, started + 3 * SECOND)
    }

    #[test]
    fn new_client_asks_a_server_that_has_restarted_with_old_data() {
        let (record, now) = (record(START), START + 60 * SECOND);
        let [same, new] = [1, 2].map(|history| format!("{history:040x}"));
        for history in ["", &new] {
            let asks = |now, uptime| may_have_forgotten(record.as_bytes(), now, uptime, history);
            assert!(asks(now, 2), "started since");
            assert!(!asks(now, 62), "it only has a new history");
            assert!(asks(START + SECOND, 1), "it settles");
        }
        assert!(!may_have_forgotten(record.as_bytes(), now, 60, &same), "it has settled");
        assert!(!may_have_forgotten(record.as_bytes(), now, 60, ""), "it has settled");
        assert!(!may_have_forgotten(b"something else", now, 2, &new));
    }

    #[test]
    fn new_client_asks_a_server_that_has_restarted_twice_within_a_second() {
        let (record, now) = (record(START), START + 60 * SECOND);
        assert!(may_have_forgotten(record.as_bytes(), now, 60, &format!("{:040x}", 2)));
    }
}
