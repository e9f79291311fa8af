//! A holder's last record: the end of a run, or the result of a single flight. The same script
//! call can release the lock.

use super::{Effect, Fault, OwnerReply, Request, Value, Verdict};

/// The reply of `release_unawaited.lua` after it has released the lock.
pub(crate) const RELEASED: Value = Value::Int(2);

/// What becomes of the lock when its holder writes a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterRecord {
    /// The holder keeps the lock.
    Hold,
    /// The holder has begun its release, which needs a request of its own.
    ReleaseNext,
    /// The script releases the lock, unless somebody waits for it.
    ReleaseNow,
}

pub(super) fn verdict(reply: &Value) -> Verdict {
    if *reply == RELEASED { Verdict::Done } else { OwnerReply::verdict(reply) }
}

/// Whether `request` is a record that might have released its lock, and its script's own `reply`
/// shows that it has not.
pub(crate) fn keeps_lock(request: &Request, reply: &Result<Value, Fault>) -> bool {
    let is_unreleased = match reply {
        Ok(value) => *value != RELEASED,
        Err(fault) => !fault.may_have_run(),
    };
    request.effect() == Effect::Records && request.may_release() && is_unreleased
}
