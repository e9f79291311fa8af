//! The replies of the mutex scripts.

use crate::Fence;
use crate::protocol::value::nonsense;
use crate::protocol::{
    Fault, GrantRecord, LastRun, Share, ShareHolder, Shares, Value, Verdict, Waiter, failover,
};
use std::time::Duration;

/// The reply to an acquire.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AcquireReply {
    /// Granted for the requested expiry.
    Granted(Option<Fence>),
    /// Another client holds the lock, or the server is in its failover pause.
    Busy(BusyReply),
}

/// Explains [`QueuePosition::misses_messages`] to the user.
pub const PUBLISH_REFUSED: &str = "the server refuses PUBLISH in scripts: allow +publish and &redismutex:*, \
                                   or connect to a sharded service as a cluster";

/// The details of a refused acquire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BusyReply {
    /// The server's time in microseconds; 0 if unknown.
    pub server_us: u64,
    /// The waiter's position in the queue. The reply to its first attempt has none.
    pub place: Option<QueuePosition>,
    /// The rest of the failover pause, during which the server grants no new lock.
    pub pause_left: Option<Duration>,
}

/// A waiter's position in the queue, and the state of the holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueuePosition {
    /// The time to live of the lock key; `None` if it has no expiry.
    pub left: Option<Duration>,
    /// How many waiters would notice the holder's death before this one.
    pub ahead: u32,
    /// Whether the holder uses another library, so that its release wakes no waiter.
    pub foreign: bool,
    /// Whether the server refuses a script's PUBLISH, so that no message reaches the waiter.
    pub misses_messages: bool,
}

impl AcquireReply {
    /// Reads the reply to an acquire.
    ///
    /// # Errors
    /// A reply that the script never gives.
    pub fn parse(value: &Value) -> Result<Self, Fault> {
        Self::read(value).ok_or_else(|| nonsense("acquire", value))
    }

    pub(crate) fn verdict(value: &Value) -> Verdict {
        match Self::read(value) {
            Some(Self::Granted(_)) => Verdict::Granted,
            Some(Self::Busy(BusyReply { pause_left: Some(_), .. })) => Verdict::Paused,
            Some(Self::Busy(_)) => Verdict::Busy,
            None => Verdict::Unexpected,
        }
    }

    fn read(value: &Value) -> Option<Self> {
        if let Some([server_us, left, ahead, foreign, pause_left @ ..]) = value.list() {
            let pause_left = match pause_left {
                [] => None,
                [left] => Some(Duration::from_millis(left.count()?)),
                _ => return None,
            };
            let place = QueuePosition {
                left: left.count().map(Duration::from_millis),
                ahead: ahead.int()?.try_into().ok()?,
                foreign: foreign.int()? == 1,
                misses_messages: foreign.int()? == 2,
            };
            let server_us = server_us.count()?;
            return Some(Self::Busy(BusyReply { server_us, place: Some(place), pause_left }));
        }
        if let Some(negated) = value.int().and_then(i64::checked_neg).filter(|it| *it > 0) {
            let server_us = negated.unsigned_abs();
            return Some(Self::Busy(BusyReply { server_us, place: None, pause_left: None }));
        }
        // Without scripts there is no fence, only an OK.
        let fence = value.count().map(Fence);
        (fence.is_some() || value.bytes() == Some(b"OK")).then_some(Self::Granted(fence))
    }
}

/// The reply to a renewal, an extension or a release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnerReply {
    /// The lock was ours, and the change was made.
    Done,
    /// The lock was not ours.
    NotOurs,
}

impl OwnerReply {
    /// Reads the reply to a renewal, an extension or a release.
    ///
    /// # Errors
    /// A reply that the scripts never give.
    pub fn parse(value: &Value) -> Result<Self, Fault> {
        match value.int() {
            Some(1) => Ok(Self::Done),
            Some(0) => Ok(Self::NotOurs),
            _ => Err(nonsense("renew, extend or release", value)),
        }
    }

    pub(crate) fn verdict(value: &Value) -> Verdict {
        match Self::parse(value) {
            Ok(Self::Done) => Verdict::Done,
            Ok(Self::NotOurs) => Verdict::NotOurs,
            Err(_) => Verdict::Unexpected,
        }
    }
}

/// The reply to a reclaim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReclaimReply {
    /// The stand-in has the key.
    Held,
    /// The lock was granted or released after the lost grant.
    Never,
    /// The key has another owner token at present.
    Later,
    /// The stand-in has had the key, and has it no more.
    Gone,
}

impl ReclaimReply {
    pub(crate) fn parse(value: &Value) -> Result<Self, Fault> {
        match value.int() {
            Some(0) => Ok(Self::Never),
            Some(1) => Ok(Self::Held),
            Some(2) => Ok(Self::Later),
            Some(3) => Ok(Self::Gone),
            _ => Err(nonsense("reclaim", value)),
        }
    }

    pub(crate) fn verdict(value: &Value) -> Verdict {
        match Self::parse(value) {
            Ok(Self::Held) => Verdict::Done,
            Ok(Self::Never | Self::Later | Self::Gone) => Verdict::NotOurs,
            Err(_) => Verdict::Unexpected,
        }
    }
}

/// The reply to an inspect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inspection {
    /// The server's time in microseconds; 0 if unknown.
    pub server_us: u64,
    /// The owner token under the key.
    pub token: Option<Vec<u8>>,
    /// The time to live of the lock key; `None` if it has no expiry.
    pub left: Option<Duration>,
    /// The grant record, if it belongs to the current holder.
    pub grant: Option<GrantRecord>,
    /// The owner token in the grant record, if that holder has the lock no more.
    pub former_token: Option<Vec<u8>>,
    /// The length of the queue.
    pub waiting: u64,
    /// The first waiters, each with its ticket: the server's time in µs when it first queued.
    pub waiters: Vec<(Waiter, u64)>,
    /// The last run of `once`, if any.
    pub last_run: Option<LastRun>,
    /// The rest of the failover pause for this lock, during which the server does not grant it.
    pub pause_left: Option<Duration>,
    /// Whether that pause is only the wait at a young server.
    pub is_young_wait: bool,
    /// The holders, if they are shares instead of a mutex.
    pub shares: Option<Shares>,
}

impl Inspection {
    /// Reads the reply to an inspect.
    ///
    /// # Errors
    /// A reply that is not one of that script.
    pub fn parse(value: &Value) -> Result<Self, Fault> {
        Self::read(value).ok_or_else(|| nonsense("inspect", value))
    }

    fn read(value: &Value) -> Option<Self> {
        let [time, token, left, grant, waiting, waiters, rest @ ..] = value.list()? else {
            return None;
        };
        // Without scripts, the key can vanish between GET and PTTL, which then answers -2.
        let token = if left.int() == Some(-2) { None } else { token.bytes().map(<[u8]>::to_vec) };
        let mut grant = GrantRecord::parse(grant);
        let former_grant = grant.take_if(|grant| Some(&grant.token) != token.as_ref());
        let (waiters, _) = waiters.list()?.as_chunks();
        let waiters = waiters
            .iter()
            .filter_map(|[entry, score]| Some((Waiter::parse(entry.bytes()?)?, score.count()?)));
        let server_us = time.count()?;
        let era = rest.get(1).and_then(|era| failover::EraRecord::parse(era.bytes()?));
        let pause_left = era.as_ref().and_then(|era| era.left(server_us));
        let pause_left = match rest.get(3).and_then(Value::count) {
            Some(end_us) if end_us <= server_us => None,
            Some(end_us) => pause_left.min(Some(Duration::from_micros(end_us - server_us))),
            None => pause_left,
        };
        let is_young_wait =
            pause_left.is_some() && era.is_some_and(|it| it.kind == failover::PauseKind::YoungWait);
        let left = left.count().map(Duration::from_millis);
        let sole_share = || {
            let token = String::from_utf8(token.clone()?).ok()?;
            let (fence, label) = grant.clone().map(|it| (it.fence, it.label)).unzip();
            let share = Share::of_token(&token)?;
            let left = left.unwrap_or_default();
            Some(Shares::sole(ShareHolder {
                token,
                share,
                left,
                fence,
                label: label.unwrap_or_default(),
            }))
        };
        Some(Self {
            server_us,
            left,
            shares: rest.get(2).and_then(Shares::parse).or_else(sole_share),
            grant,
            former_token: former_grant.map(|grant| grant.token),
            waiting: waiting.count()?,
            waiters: waiters.collect(),
            last_run: rest.first().and_then(LastRun::parse),
            pause_left,
            is_young_wait,
            token,
        })
    }
}
