//! Checks that INFO shows an uptime that grows, on which `after_restart=always_pause` relies.

use super::Finding;
use super::info::InfoReply;
use super::server::merged;
use redismutex::blocking::Server;
use std::time::{Duration, Instant};

const CHECK: &str = "uptime";
const NEGATIVE: &str = "the uptime in INFO is negative, because the server's clock was set back. \
    With after_restart=always_pause, each new process takes it for just started: restart it";
/// A server counts whole seconds, and may update its clock only once a second.
const GROWS_WITHIN: Duration = Duration::from_millis(2500);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) fn examine(servers: &[(String, Server)]) -> Vec<Finding> {
    // All are read first, so that the seconds of all servers pass together.
    let first: Vec<_> = servers.iter().map(|(_, server)| seconds(server)).collect();
    let deadline = Instant::now() + GROWS_WITHIN;
    let examine = |((name, server), first): (&(String, Server), Result<u64, Finding>)| {
        let finding = first.and_then(|first| await_growth(server, first, deadline));
        (name.clone(), vec![finding.unwrap_or_else(|warning| warning)])
    };
    merged(servers.iter().zip(first).map(examine).collect())
}

/// The error is the warning to report.
fn await_growth(server: &Server, first: u64, deadline: Instant) -> Result<Finding, Finding> {
    loop {
        let is_last = Instant::now() >= deadline;
        if seconds(server)? != first {
            return Ok(Finding::ok(CHECK, "INFO shows an uptime that grows"));
        }
        if is_last {
            let text = format!(
                "the uptime in INFO stands still at {first} s. With after_restart=always_pause, \
                 every new client then waits if that is no more than longest_lease, and none \
                 notices a restart if it is more, which can give a lock two holders: connect to \
                 the server directly, or remove that setting"
            );
            return Err(Finding::warning(CHECK, text));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn seconds(server: &Server) -> Result<u64, Finding> {
    let info = InfoReply::section(server, "server", CHECK).ok();
    let uptime: Option<i64> = info.and_then(|info| info.field("uptime_in_seconds")?.parse().ok());
    let text = "INFO is refused or shows no uptime, so after_restart=always_pause has no effect, \
                and a restart can give a lock two holders: allow INFO, or connect to the server \
                directly";
    let uptime = uptime.ok_or_else(|| Finding::warning(CHECK, text))?;
    u64::try_from(uptime).map_err(|_| Finding::warning(CHECK, NEGATIVE))
}
