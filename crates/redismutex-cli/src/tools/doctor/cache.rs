//! Recognizes a server that is set up as a cache, where restarts cost the full pause.

use super::Finding;
use super::info::InfoReply;
use super::server::configured;
use crate::text::span;
use redismutex::blocking::Server;
use redismutex_core::Deployment;
use std::time::Duration;

const CHECK: &str = "cache";

/// `pause` is the shortest full pause, and `None` if this URL skips it.
pub(super) fn examine(
    server: &Server,
    pause: Option<Duration>,
    settings: &Deployment,
) -> Option<Finding> {
    let sign = sign_of_cache(server)?;
    let Some(pause) = pause else {
        return Some(Finding::ok(
            CHECK,
            "Redis is set up as a cache, and this URL skips the pause",
        ));
    };
    let or_longer = match settings.longest_lease {
        Some(_) => "",
        None => ", or for the longest expiry or timeout of its locks, up to a minute",
    };
    let text = format!(
        "Redis {sign}, so a restart can pause new locks for {}{or_longer}; hint: use a server with \
         appendonly yes and noeviction, or after_failover=grant_at_once if running twice is \
         harmless",
        span(pause)
    );
    Some(Finding::warning(CHECK, text))
}

fn sign_of_cache(server: &Server) -> Option<&'static str> {
    let section = |name| InfoReply::section(server, name, CHECK).ok();
    if section("persistence")?.field("aof_enabled")? != "0" {
        return None;
    }
    if configured(server, "save").is_some_and(|schedule| schedule.is_empty()) {
        return Some("saves no data");
    }
    let memory = section("memory")?;
    let evicts =
        memory.field("maxmemory_policy")? != "noeviction" && memory.field("maxmemory")? != "0";
    evicts.then_some("evicts keys and has no append-only file")
}
