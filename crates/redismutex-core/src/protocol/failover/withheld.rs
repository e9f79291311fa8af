//! The questions that take the place of an acquire at a server that is too young to grant.

use crate::protocol::arg::{RawCommand, millis, words};
use crate::protocol::kinds::share::Share;
use crate::protocol::lua::{Gate, LuaFile};
use crate::protocol::{Command, Fault, Request, Value};
use std::time::Duration;

static WITHHELD: LuaFile = LuaFile::new(include_str!("withheld.lua"));

/// The reply of PTTL for a key that does not exist.
const NO_KEY: i64 = -2;

/// The call of `withheld.lua` that answers the acquire `request`. A waiter asks again after `poll`.
/// `None` for a share, which that script cannot judge.
pub(crate) fn script(request: &Request, poll: Duration) -> Option<RawCommand> {
    let Command::Acquire { token, giver, .. } = &request.command else { return None };
    if Share::of_token(token).is_some() {
        return None;
    }
    let mut keys = vec![request.keys.lock.as_bytes()];
    if request.joins_flight() {
        keys.push(request.keys.result());
    }
    let mut args = vec![token.as_bytes().to_vec(), millis(poll)];
    args.extend(giver.iter().map(|giver| giver.as_bytes().to_vec()));
    Some(super::script("EVAL", WITHHELD.source(Gate::Off), &keys, args))
}

/// GET and PTTL of the lock, for a share, or at a server that refuses [`script`]. They read no
/// stored result.
pub(crate) fn commands(request: &Request) -> [RawCommand; 2] {
    let lock = request.keys.lock.as_bytes();
    [words(&[b"GET", lock]), words(&[b"PTTL", lock])]
}

/// Combines the replies to [`commands`] into the reply of `withheld.lua`.
///
/// # Errors
/// The server has not said whether the lock is held.
pub(crate) fn reply(
    request: &Request,
    poll: Duration,
    holder: Result<Value, Fault>,
    ttl: Result<Value, Fault>,
) -> Result<Value, Fault> {
    let Command::Acquire { token, giver, .. } = &request.command else { return Ok(Value::Nil) };
    let ttl_ms = ttl.ok().and_then(|ttl| ttl.int());
    let would_grant = match holder {
        Ok(holder) => {
            let previous = giver.as_deref().map(str::as_bytes);
            // As in a pause, the permits are not counted.
            let may_join = Share::of_token(token).is_some()
                && giver.is_none()
                && holder.bytes().is_some_and(Share::hold);
            may_join || holder.bytes() == previous || holder.bytes() == Some(token.as_bytes())
        }
        // A user who locks by plain commands needs no GET.
        Err(fault) if fault.is_command_refusal() && ttl_ms.is_some() => {
            giver.is_some() || ttl_ms == Some(NO_KEY)
        }
        Err(fault) => return Err(fault),
    };
    if would_grant {
        return Ok(Value::Nil);
    }
    let poll_ms = i64::try_from(poll.as_millis()).unwrap_or(i64::MAX);
    let left_ms = ttl_ms.filter(|ms| (0..poll_ms).contains(ms)).unwrap_or(poll_ms);
    Ok(crate::protocol::plain::busy(Value::Int(left_ms)))
}
