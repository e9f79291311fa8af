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
        let text = format!("this server {sign}, and grant_at_once spares this URL the pause");
        return Some(Finding::ok(CHECK, text));
    };
    let or_longer = match settings.longest_lease {
        Some(_) => "",
        None => ", or for the longest expiry or timeout of its locks, up to a minute",
    };
    let text = format!(
        "this server is set up as a cache: it {sign}. After it has lost its data, as in a restart, \
         no new lock can be acquired for {}{or_longer}. If a second holder would only repeat work, \
         add after_failover=grant_at_once \
         to the URL, or pass it to Python's Lock or patch_redis_py. If it would do harm, put the \
         locks on a server with appendonly yes and maxmemory-policy noeviction",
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
