//! The call of `declare.lua`, by which a client *declares* how long its leases on a family of keys
//! are. After a failover or a restart, a key waits only for the leases of its own family.

use super::reading::ListedReplicas;
use super::{KeyOpening, script};
use crate::DEFAULT_EXPIRY;
use crate::protocol::arg::RawCommand;
use crate::protocol::fault::PAUSE_CODE;
use crate::protocol::keys::LEASES;
use crate::protocol::lua::{Gate, LuaFile};
use crate::protocol::{Fault, FaultKind, Value};
use crate::text::rounded;
use std::cell::RefCell;
use std::time::Duration;

static DECLARE: LuaFile = LuaFile::new(include_str!("declare.lua"));

/// Every key waits for a lease of this length, which thus needs no declaration.
pub(crate) const UNDECLARED_LEASE: Duration = DEFAULT_EXPIRY;
/// By this age, a raise has reached the replicas, or the replies of its server count no more.
pub(crate) const SETTLES_AFTER: Duration = Duration::from_secs(10);
/// How often a caller repeats an extension whose raise has not settled.
pub(crate) const UNSETTLED_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A holder relies on a reply for at most 60 s, and on its declaration for 10 s before that. A
/// younger hash may have been lost with a declaration that still matters.
pub(crate) const COMPLETE_AFTER: Duration = Duration::from_secs(70);

const FAMILIES: u16 = 1024;

/// The keys that differ only in those parts between colons that have a digit, such as `invoice:7`
/// and `invoice:8`. Unrelated keys may fall into one family, which only makes them wait longer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Family(u16);

impl Family {
    /// The family of a lock's key. `family_of` in `pause_end.lua` gives the same.
    pub fn of(key: &[u8]) -> Self {
        thread_local! {
            /// The last family's name. Its SHA-1 would add 4 % to the client's work for a lock.
            static LAST: RefCell<Option<(Vec<u8>, Family)>> = const { RefCell::new(None) };
        }
        let mut name = Vec::with_capacity(key.len() + 1);
        let is_name = |part: &&[u8]| !part.is_empty() && !part.iter().any(u8::is_ascii_digit);
        for part in key.split(|byte| *byte == b':').filter(is_name) {
            name.extend_from_slice(part);
            name.push(b':');
        }
        let cached = |last: &RefCell<Option<(Vec<u8>, Family)>>| {
            let last = &mut *last.borrow_mut();
            last.take_if(|(last_name, _)| *last_name != name);
            last.get_or_insert_with(|| (name.clone(), Self::named(&name))).1
        };
        // A guard may be dropped while its thread ends.
        LAST.try_with(cached).unwrap_or_else(|_| Self::named(&name))
    }

    fn named(name: &[u8]) -> Self {
        let [first, second, ..] = sha1_smol::Sha1::from(name).digest().bytes();
        // The script reads three hexadecimal digits.
        Self((u16::from_be_bytes([first, second]) >> 4) % FAMILIES)
    }

    /// Its field in the hash.
    pub fn field(self) -> String {
        self.0.to_string()
    }
}

/// The whole seconds that a client declares for `horizon`. `None` if that needs no declaration.
pub(crate) fn bound_for(horizon: Duration) -> Option<u64> {
    (horizon > UNDECLARED_LEASE).then(|| horizon.as_secs() + u64::from(horizon.subsec_nanos() > 0))
}

/// A call of `declare.lua`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DeclareCall<'a> {
    pub(crate) family: Family,
    pub(crate) bound_s: u64,
    pub(crate) client: &'a str,
    pub(crate) opening: KeyOpening,
}

impl DeclareCall<'_> {
    /// The script is short and rare, so it is sent in full and meets no NOSCRIPT.
    pub(crate) fn command(self) -> RawCommand {
        script("EVAL", DECLARE.source(Gate::Off), &[LEASES], self.args())
    }

    /// The command for a server that has just run the script.
    pub(crate) fn repeated_command(self) -> RawCommand {
        script("EVALSHA", DECLARE.digest(Gate::Off), &[LEASES], self.args())
    }

    fn args(self) -> RawCommand {
        let mut args =
            vec![self.family.field().into(), self.bound_s.to_string().into(), self.client.into()];
        args.extend(self.opening.argument());
        args
    }
}

/// The greatest bound, from the hash's fields of these names. `None` unless the hash had every
/// declaration at the server's time `time_us`.
pub(crate) fn greatest_before(born: &str, greatest: &str, time_us: u64) -> Option<Duration> {
    let number = |field: &str| field.split(' ').next()?.parse::<u64>().ok();
    let age = Duration::from_micros(time_us.checked_sub(number(born)?)?);
    (age >= COMPLETE_AFTER).then_some(Duration::from_secs(number(greatest)?))
}

/// The reply of `declare.lua`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LastRaise {
    /// The time until the raise has settled by its age.
    pub(crate) settles_in: Duration,
    /// The server's replicas, if the raise has yet to settle.
    pub(crate) replicas: ListedReplicas,
}

impl LastRaise {
    pub(crate) fn parse(reply: &Value) -> Option<Self> {
        let [age, info] = reply.list()? else { return None };
        let settles_in = SETTLES_AFTER.saturating_sub(Duration::from_millis(age.count()?));
        let replicas = ListedReplicas::parse(&String::from_utf8_lossy(info.bytes()?));
        Some(Self { settles_in, replicas: replicas.unwrap_or_default() })
    }
}

/// What does not work for a client whose declarations are refused.
pub(crate) const UNDECLARED_COST: &str = "after a failover or a restart, other clients may wait \
    only 7s for this client's longer leases, so a lock may have two holders";
/// The cure for a refused declaration.
pub const ALLOW_LEASES: &str = "allow this user ~redismutex:{0}:leases";

/// The fault for a lease that the server at `address` has set, and that counts only in `left`.
pub(crate) fn unsettled(address: &str, left: Duration) -> Fault {
    let message = format!(
        "the call waits for {}: this is the first lease of its length on such keys, and not every \
         replica has confirmed that",
        rounded(left)
    );
    let fault = Fault::with_code(FaultKind::Unknown, PAUSE_CODE, message);
    let fault = fault.with_hint("bring back the replicas that are down, and allow WAIT");
    fault.in_pause(left).of_unsettled_raise().at(address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_longer_lease_is_declared_and_is_rounded_up() {
        let bound = |millis| bound_for(Duration::from_millis(millis));
        assert_eq!([7_000, 7_001, 30_000].map(bound), [None, Some(8), Some(30)]);
    }
}
