//! Fallbacks for servers and users that may not run the full scripts.
//!
//! Without scripts there is no queue and no fence: waiters poll, and the fence is `None`. Support
//! is detected by trying the commands, never by version: Valkey has DELIFEQ, Redis has DELEX, and
//! either may add the other.

pub use super::arg::RawCommand;
pub(crate) use super::arg::{millis, words};
use super::{Command, Fault, FaultKind, Request, Script, Value};
use std::time::Duration;

/// The commands that execute a request. Each dialect is the fallback for the previous one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Dialect {
    /// Scripts that touch the lock and its companions.
    #[default]
    Scripts,
    /// One script that touches the lock alone: no queue.
    LockOnly,
    /// Plain commands; the lock is deleted by `DELIFEQ key value`.
    DelIfEq,
    /// Plain commands; the lock is deleted by `DELEX key IFEQ value`.
    DelEx,
}

/// No acquisition has this owner token.
const NOBODY: &str = "redismutex: nobody";

impl Dialect {
    /// The script that takes a lock during a failover pause, if not the usual one of this dialect.
    pub(crate) fn script_in_pause(self, request: &Request) -> Option<Script> {
        match self {
            Self::LockOnly if request.is_for_share() => Some(Script::SkipPauseShare),
            Self::LockOnly if !request.is_adoption() => Some(Script::SkipPause),
            _ => None,
        }
    }

    /// The dialect to try after this one was refused.
    pub fn next(self) -> Option<Self> {
        match self {
            Self::Scripts => Some(Self::LockOnly),
            Self::LockOnly => Some(Self::DelIfEq),
            Self::DelIfEq => Some(Self::DelEx),
            Self::DelEx => None,
        }
    }

    /// The features that this dialect lacks, for a warning. `refusal` is why the client uses it.
    pub(crate) fn cost(self, refusal: &Fault) -> &'static str {
        match self {
            Self::Scripts => "",
            // The server's time serves as the fence.
            Self::LockOnly if !refusal.denies_time() => "waiters poll and have no order",
            _ => "waiters poll, have no order, and get no fence",
        }
    }

    /// Whether waiters are queued on the server.
    pub fn has_queue(self) -> bool {
        self == Self::Scripts
    }

    /// Whether an acquire or a renewal overwrites the length of a lease, even with a shorter one.
    /// Scripts only lengthen a lease.
    pub fn replaces_leases(self) -> bool {
        matches!(self, Self::DelIfEq | Self::DelEx)
    }

    /// The script for a request; `None` if [`commands`](Self::commands) execute it.
    pub fn script(self, request: &Request) -> Option<Script> {
        match self {
            Self::LockOnly => request.lock_only_script().or_else(|| Some(request.script())),
            _ if request.needs_its_script() => Some(request.script()),
            Self::Scripts => Some(request.script()),
            Self::DelIfEq | Self::DelEx => None,
        }
    }

    /// A delete that matches no lock, to test the permission to release before a lock is taken.
    pub fn probe(self, request: &Request) -> RawCommand {
        self.delete(request, NOBODY)
    }

    /// The request as a pipeline of plain commands, whose replies go to [`reply`](Self::reply).
    pub fn commands(self, request: &Request) -> Vec<RawCommand> {
        let lock = request.keys.lock.as_bytes();
        match &request.command {
            Command::Acquire { token, expiry, giver: Some(giver), .. } => vec![
                compare_and_set(lock, giver, token, *expiry),
                // Succeeds if an earlier attempt took the lock and its reply was lost.
                compare_and_set(lock, token, token, *expiry),
                words(&[b"PTTL", lock]),
            ],
            Command::Acquire { token, expiry, .. } => vec![
                words(&[b"SET", lock, token.as_bytes(), b"NX", b"GET", b"PX", &millis(*expiry)]),
                // Renews the lock if it was already ours, and otherwise does nothing.
                compare_and_set(lock, token, token, *expiry),
                words(&[b"PTTL", lock]),
            ],
            Command::Renew { token, expiry } | Command::Extend { token, expiry, .. } => {
                vec![compare_and_set(lock, token, token, *expiry)]
            }
            Command::Release { token, .. } => vec![self.delete(request, token)],
            Command::Inspect { .. } => vec![words(&[b"GET", lock]), words(&[b"PTTL", lock])],
            Command::Confirm { .. }
            | Command::Reclaim { .. }
            | Command::OnceBegin { .. }
            | Command::OnceEnd { .. }
            | Command::StoreResult { .. }
            | Command::Invalidate => Vec::new(),
        }
    }

    /// Combines the replies to [`commands`](Self::commands) into the reply that a script gives.
    ///
    /// # Errors
    /// The first fault that matters to the request.
    pub fn reply(
        self,
        request: &Request,
        replies: Vec<Result<Value, Fault>>,
    ) -> Result<Value, Fault> {
        let mut replies = replies.into_iter();
        let mut next =
            || replies.next().unwrap_or_else(|| Err(Fault::unknown("a reply is missing")));
        match &request.command {
            Command::Acquire { token, giver, .. } => {
                let first = next();
                let again = next();
                let is_ours = if giver.is_some() {
                    was_set(first)? | was_set(again)?
                } else {
                    let before = first?;
                    before == Value::Nil
                        || before.bytes() == Some(token.as_bytes()) && was_set(again)?
                };
                if is_ours {
                    return Ok(Value::Bytes(b"OK".to_vec()));
                }
                Ok(busy(next()?))
            }
            Command::Renew { .. } | Command::Extend { .. } => {
                Ok(Value::Int(was_set(next())?.into()))
            }
            Command::Release { .. }
            | Command::Confirm { .. }
            | Command::Reclaim { .. }
            | Command::OnceBegin { .. }
            | Command::OnceEnd { .. }
            | Command::StoreResult { .. }
            | Command::Invalidate => next(),
            Command::Inspect { .. } => {
                let token = next()?;
                let left = next()?;
                let none = Value::List(Vec::new());
                Ok(Value::List(vec![Value::Int(0), token, left, Value::Nil, Value::Int(0), none]))
            }
        }
    }

    fn delete(self, request: &Request, token: &str) -> RawCommand {
        let lock = request.keys.lock.as_bytes();
        let token = token.as_bytes();
        match self {
            Self::DelEx => words(&[b"DELEX", lock, b"IFEQ", token]),
            _ => words(&[b"DELIFEQ", lock, token]),
        }
    }
}

/// The reply of `acquire.lua` for a lock that is held for `left` ms, whose release wakes no waiter.
pub(super) fn busy(left: Value) -> Value {
    Value::List(vec![Value::Int(0), left, Value::Int(0), Value::Int(1)])
}

fn compare_and_set(lock: &[u8], before: &str, token: &str, expiry: Duration) -> RawCommand {
    let [before, token] = [before, token].map(str::as_bytes);
    words(&[b"SET", lock, token, b"IFEQ", before, b"PX", &millis(expiry)])
}

/// Whether [`compare_and_set`] has written the key, according to its reply.
fn was_set(reply: Result<Value, Fault>) -> Result<bool, Fault> {
    match reply {
        Err(fault) if fault.kind == FaultKind::Nonsense => {
            let advice = "without scripts, renewal needs a server that knows SET with IFEQ";
            Err(Fault { kind: FaultKind::Denied, ..fault }.with_hint(advice))
        }
        reply => Ok(reply? != Value::Nil),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::{AcquireReply, LockKeys};

    fn request(command: Command) -> Request {
        Request { keys: LockKeys::of(b"key").unwrap().into(), command }
    }

    /// If it were rounded down, the client would report its longer lease to the server forever.
    #[test]
    fn one_nanosecond_too_many_is_rounded_up() {
        assert_eq!(millis(Duration::from_millis(1387)), b"1387");
        assert_eq!(millis(Duration::new(1, 387_000_001)), b"1388");
    }

    fn acquire() -> Request {
        let expiry = Duration::from_secs(7);
        let window = Duration::ZERO;
        request(Command::Acquire {
            token: "me".into(),
            expiry,
            label: "".into(),
            entry: None,
            first_entry: None,
            window,
            ticket: 0,
            giver: None,
            caller_age: None,
            reserved_bytes: None,
        })
    }

    fn answered(before: Value, extended: Value) -> AcquireReply {
        let replies = [before, extended, Value::Int(1500)].map(Ok).into();
        AcquireReply::parse(&Dialect::DelIfEq.reply(&acquire(), replies).unwrap()).unwrap()
    }

    #[test]
    fn acquire_without_scripts_is_idempotent_by_token() {
        let bytes = |text: &str| Value::Bytes(text.as_bytes().to_vec());
        assert_eq!(answered(Value::Nil, bytes("OK")), AcquireReply::Granted(None));
        assert_eq!(answered(bytes("me"), bytes("OK")), AcquireReply::Granted(None));
        assert!(matches!(answered(bytes("other"), Value::Nil), AcquireReply::Busy(_)));
    }

    #[test]
    fn every_dialect_leads_to_the_last() {
        let mut dialect = Dialect::Scripts;
        while let Some(next) = dialect.next() {
            dialect = next;
        }
        assert_eq!(dialect, Dialect::DelEx);
    }
}
