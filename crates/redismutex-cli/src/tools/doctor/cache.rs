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
    has_short_pause: bool,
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
    let pause = format!("a restart can pause new locks for {}{or_longer}", span(pause));
    let (link, remedy) = match has_short_pause {
        true if evicts(server) => {
            ("so", "shorten this URL's pause with appendonly yes and noeviction")
        }
        true => ("so", "shorten this URL's pause with appendonly yes"),
        // Saved data would not shorten this URL's pause.
        false => ("and", "if that is too long, lower longest_lease and the expiry of your locks"),
    };
    let text = format!(
        "Redis {sign}, {link} {pause}; hint: {remedy}, or add after_failover=grant_at_once to the \
         URL if running twice is harmless"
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
    evicts(server).then_some("evicts keys and has no append-only file")
}

fn evicts(server: &Server) -> bool {
    InfoReply::section(server, "memory", CHECK).is_ok_and(|memory| {
        let is_other_than = |name, value| memory.field(name).is_some_and(|it| it != value);
        is_other_than("maxmemory_policy", "noeviction") && is_other_than("maxmemory", "0")
    })
}
