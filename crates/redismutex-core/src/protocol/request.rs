//! What is asked of a server.

use super::keys::LockKeys;
use super::settling::ERA;
use super::{Due, Script};
use std::sync::Arc;
use std::time::Duration;

/// How long the last fence outlives its lease: longer than any step a server clock is likely to
/// take.
pub(super) const FENCE_RETENTION: Duration = Duration::from_secs(600);

/// One request about one lock.
#[derive(Clone, Debug)]
pub struct Request {
    /// The lock's key and its companions.
    pub keys: Arc<LockKeys>,
    /// What is asked.
    pub command: Command,
}

/// What is asked about a lock.
#[derive(Clone, Debug)]
pub enum Command {
    /// Take the lock, or wait for it.
    Acquire {
        /// The owner token of this acquisition.
        token: Arc<str>,
        /// How long the lease is to last.
        expiry: Duration,
        /// Who asks, for people.
        label: Arc<str>,
        /// The entry in the queue; `None`: do not queue.
        entry: Option<Arc<[u8]>>,
        /// How long a waiter that polls counts as alive; zero for one that is reached by messages.
        window: Duration,
        /// The server's time at which this waiter first queued; 0: it has not queued before.
        ticket: u64,
        /// The owner token under which the lock stands, where it is to be taken over.
        giver: Option<Arc<str>>,
    },
    /// Let the lease last for `expiry` at least.
    Renew {
        /// The holder's owner token.
        token: Arc<str>,
        /// From now on.
        expiry: Duration,
    },
    /// Let the lease last for `expiry`, also where that is less than before.
    Extend {
        /// The holder's owner token.
        token: Arc<str>,
        /// From now on.
        expiry: Duration,
    },
    /// Give the lock back, or give up waiting for it.
    Release {
        /// The owner token of this acquisition.
        token: Arc<str>,
        /// Its entry in the queue, where it may have one.
        entry: Option<Arc<[u8]>>,
    },
    /// Look at the lock.
    Inspect {
        /// How many waiters to list.
        most: usize,
    },
    /// Begin the run that is due, if the lock is ours and the run had no turn.
    OnceBegin {
        /// The holder's owner token; empty: only look.
        token: Arc<str>,
        /// Who asks, for people.
        label: Arc<str>,
        /// The run.
        due: Due,
        /// How often it may begin.
        tries: u32,
    },
    /// Note how a run ended.
    OnceEnd {
        /// The owner token under which it began.
        token: Arc<str>,
        /// 0: it did what it should. `None`: it did not begin, and others may have the turn.
        exit_code: Option<u8>,
    },
}

impl Request {
    /// The script that does it.
    pub fn script(&self) -> Script {
        match self.command {
            Command::Acquire { giver: Some(_), .. } => Script::Adopt,
            Command::Acquire { .. } => Script::Acquire,
            Command::Renew { .. } => Script::Renew,
            Command::Extend { .. } => Script::Extend,
            Command::Release { .. } => Script::Release,
            Command::Inspect { .. } => Script::Inspect,
            Command::OnceBegin { .. } => Script::OnceBegin,
            Command::OnceEnd { .. } => Script::OnceEnd,
        }
    }

    /// Whether there is no other way than its own script.
    pub fn needs_its_script(&self) -> bool {
        matches!(self.command, Command::OnceBegin { .. } | Command::OnceEnd { .. })
    }

    /// Whether it may bring another process a message, which should leave before our own reply
    /// does.
    pub fn may_wake_another(&self) -> bool {
        matches!(self.command, Command::Release { .. })
    }

    /// KEYS of a script that does this request.
    pub fn keys_of(&self, script: Script) -> impl ExactSizeIterator<Item = &[u8]> {
        let keys = &*self.keys;
        let (lock, queue, seen) = (keys.lock.as_bytes(), keys.queue(), keys.seen());
        let (grant, last) = (keys.grant(), keys.last());
        let all = [lock, queue, seen, grant, last, lock];
        let (keys, count) = match script {
            Script::LockOnly => (all, 1),
            Script::Renew => ([lock, grant, lock, lock, lock, lock], 2),
            Script::OnceBegin | Script::OnceEnd => ([lock, last, lock, lock, lock, lock], 2),
            Script::Inspect => (all, 5),
            Script::InspectSettling => ([lock, queue, seen, grant, last, ERA], 6),
            Script::InspectInSlot => ([lock, queue, seen, grant, last, keys.era()], 6),
            Script::AcquireSettling | Script::ReleaseSettling | Script::AdoptSettling => {
                ([lock, queue, seen, grant, ERA, keys.shown()], 6)
            }
            Script::AcquireInSlot | Script::ReleaseInSlot | Script::AdoptInSlot => {
                ([lock, queue, seen, grant, keys.era(), keys.shown()], 6)
            }
            _ => (all, 4),
        };
        keys.into_iter().take(count)
    }

    /// ARGV of a script that does this request.
    pub fn args_of(&self, script: Script) -> impl ExactSizeIterator<Item = Arg<'_>> {
        let (args, count) = match script {
            Script::LockOnly => self.lock_only_args(),
            _ => self.own_args(),
        };
        args.into_iter().take(count)
    }

    fn own_args(&self) -> ([Arg<'_>; 7], usize) {
        let none = Arg::Bytes(b"");
        match &self.command {
            Command::Acquire { token, expiry, label, entry, window, ticket, giver } => {
                let (fifth, count) = match (giver, entry) {
                    (Some(giver), _) => (giver.as_bytes(), 5),
                    (None, Some(entry)) if window.is_zero() && *ticket == 0 => (&**entry, 5),
                    (None, Some(entry)) => (&**entry, 7),
                    (None, None) => (&b""[..], 4),
                };
                let args = [
                    Arg::Bytes(token.as_bytes()),
                    Arg::Millis(*expiry),
                    Arg::Owner { token, label },
                    Arg::Millis(*expiry + FENCE_RETENTION),
                    Arg::Bytes(fifth),
                    Arg::Millis(*window),
                    Arg::Number(*ticket),
                ];
                (args, count)
            }
            Command::Renew { token, expiry } | Command::Extend { token, expiry } => {
                let (length, kept) = (Arg::Millis(*expiry), Arg::Millis(*expiry + FENCE_RETENTION));
                ([Arg::Bytes(token.as_bytes()), length, kept, none, none, none, none], 3)
            }
            Command::Release { token, entry } => {
                let waiter = Arg::Bytes(entry.as_deref().unwrap_or_default());
                let count = if entry.is_some() { 2 } else { 1 };
                ([Arg::Bytes(token.as_bytes()), waiter, none, none, none, none, none], count)
            }
            Command::Inspect { most } => {
                ([Arg::Number(*most as u64), none, none, none, none, none, none], 1)
            }
            Command::OnceBegin { token, label, due, tries } => (
                [
                    Arg::Bytes(token.as_bytes()),
                    Arg::Number(due.since_ms),
                    Arg::Number(due.next_ms),
                    Arg::Number((*tries).into()),
                    Arg::Millis(due.kept()),
                    Arg::Owner { token, label },
                    none,
                ],
                6,
            ),
            Command::OnceEnd { token, exit_code } => {
                let code = exit_code.map_or(none, |code| Arg::Number(code.into()));
                ([Arg::Bytes(token.as_bytes()), code, none, none, none, none, none], 2)
            }
        }
    }

    fn lock_only_args(&self) -> ([Arg<'_>; 7], usize) {
        let none = Arg::Bytes(b"");
        let (verb, token, expiry): (&[u8], &str, Duration) = match &self.command {
            Command::Acquire { token, expiry, giver: Some(_), .. } => (b"adopt", token, *expiry),
            Command::Acquire { token, expiry, .. } => (b"acquire", token, *expiry),
            Command::Renew { token, expiry } => (b"renew", token, *expiry),
            Command::Extend { token, expiry } => (b"extend", token, *expiry),
            Command::Release { token, .. } => (b"release", token, Duration::ZERO),
            Command::Inspect { .. } | Command::OnceBegin { .. } | Command::OnceEnd { .. } => {
                (b"inspect", "", Duration::ZERO)
            }
        };
        let giver = match &self.command {
            Command::Acquire { giver: Some(giver), .. } => Arg::Bytes(giver.as_bytes()),
            _ => none,
        };
        let token = Arg::Bytes(token.as_bytes());
        ([Arg::Bytes(verb), token, Arg::Millis(expiry), giver, none, none, none], 4)
    }
}

/// One argument, written out only where it is sent: a request is made for every lock.
#[derive(Clone, Copy, Debug)]
pub enum Arg<'a> {
    /// As it is.
    Bytes(&'a [u8]),
    /// As decimal digits.
    Number(u64),
    /// Whole milliseconds, rounded up: a lease is never shorter than was asked for.
    Millis(Duration),
    /// What follows the fence in a grant record: ` <length of token> <token><label>`.
    Owner {
        /// The owner token.
        token: &'a str,
        /// Who asks.
        label: &'a str,
    },
}

/// Rounded up, whatever is left: a server that was told of less than a lease lasts would be told
/// again and again.
pub(super) fn whole_millis(duration: Duration) -> u128 {
    duration.as_nanos().div_ceil(1_000_000)
}

impl Arg<'_> {
    /// Calls `put` with the pieces that the argument consists of.
    pub fn pieces(&self, put: impl FnOnce(&[&[u8]])) {
        let mut digits = itoa::Buffer::new();
        match *self {
            Self::Bytes(bytes) => put(&[bytes]),
            Self::Number(number) => put(&[digits.format(number).as_bytes()]),
            Self::Millis(duration) => {
                put(&[digits.format(whole_millis(duration)).as_bytes()]);
            }
            Self::Owner { token, label } => {
                let length = digits.format(token.len()).as_bytes();
                put(&[b" ", length, b" ", token.as_bytes(), label.as_bytes()]);
            }
        }
    }

    /// The argument in one piece.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.pieces(|pieces| bytes = pieces.concat());
        bytes
    }
}
