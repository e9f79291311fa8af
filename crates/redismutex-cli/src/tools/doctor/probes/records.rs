//! Checks whether the records of released locks take much of the server's memory.

use crate::tools::doctor::finding::{Finding, Kind};
use crate::tools::survey::facts::Facts;
use crate::tools::survey::text_of;
use redismutex::Value;
use redismutex::blocking::Server;
use redismutex_core::protocol::LockKeys;

/// The keys that are sampled. One step of SCAN returns them in the order of their hashes.
const SAMPLED_KEYS: &str = "1000";
/// The memory of a grant record beyond its name and value, with its expiry.
const OVERHEAD_BYTES: usize = 120;
const WARNING_PERCENT: usize = 25;

/// `None` if the server has no memory limit, or refuses a command.
pub(super) fn examine(server: &Server, facts: &Facts) -> Option<Finding> {
    let limit: usize = facts.field("maxmemory")?.parse().ok().filter(|limit| *limit > 0)?;
    let scanned = server.command(&["SCAN", "0", "COUNT", SAMPLED_KEYS]).ok()?;
    let sample = scanned.list()?.get(1)?.list()?;
    let is_record = |name: &&[u8]| LockKeys::key_of_grant_record(name).is_some();
    let records: Vec<_> = sample.iter().filter_map(Value::bytes).filter(is_record).collect();
    let mut count = 0;
    let mut bytes = 0;
    if let Some(name) = records.first() {
        let keys = usize::try_from(server.command(&["DBSIZE"]).ok()?.int()?).ok()?;
        let value = text_of(&server.command(&[b"GET".as_slice(), *name]).ok()?).unwrap_or_default();
        count = keys * records.len() / sample.len();
        bytes = count * (name.len() + value.len() + OVERHEAD_BYTES);
    }
    // Far above the limit, even one record would seem to be the cause.
    let (whole, name) = match facts.field("used_memory").and_then(|it| it.parse().ok()) {
        Some(used) if used > 2 * limit => (used, "the used memory"),
        _ => (limit, "maxmemory"),
    };
    let percent = bytes * 100 / whole;
    let text = format!("about {count} records of locks take {percent} % of {name}");
    if percent < WARNING_PERCENT {
        return Some(Finding::ok(text));
    }
    let finding = Finding::new(Kind::Slows, format!("{text}, and a full server rejects new locks"));
    Some(
        finding.with_hint("lower fence_retention in all clients, to 60s or to their longest_lease"),
    )
}
