//! Recognizes a server that is set up as a cache, which loses its locks in a restart.

use super::finding::{Finding, Kind};
use super::host::Host;
use super::requirements::{APPEND_ONLY, FSYNC, NO_EVICTION, with_settings};
use crate::text::span;
use std::time::Duration;

const CHECK: &str = "cache";

/// `pause` is the least length of a pause.
pub(super) fn examine(host: Host<'_>, pause: Duration) -> Option<Finding> {
    let evicts = host.may_evict();
    let sign = match host.setting("save") {
        _ if host.field("aof_enabled").and(host.setting(APPEND_ONLY.name))? == "yes" => {
            return None;
        }
        Some("") => "saves no data",
        _ if evicts => "evicts keys and has no append-only file",
        _ => return None,
    };
    if host.skips_pause() {
        return Some(Finding::ok(
            CHECK,
            "Redis is set up as a cache, and this URL skips the pause",
        ));
    }
    let or_longer = match host.url().deployment.longest_lease {
        Some(_) => "",
        None => ", or for the longest expiry or timeout of its locks, up to a minute",
    };
    let text =
        format!("Redis {sign}, and a restart can pause new locks for {}{or_longer}", span(pause));
    let mut cured = vec![&APPEND_ONLY];
    cured.extend((!host.fails_over()).then_some(&FSYNC));
    cured.extend(evicts.then_some(&NO_EVICTION));
    let finding = with_settings(Finding::warning(Kind::Slows, CHECK, text), host, &cured);
    Some(finding.with_note("saved data keeps locks, but does not shorten the pause"))
}
