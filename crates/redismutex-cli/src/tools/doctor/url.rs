//! Recommends the URL of "Settings to copy" in docs/failover.md, and keeps what the user has set.

use super::Finding;
use redismutex::unstable::UrlSummary;
use redismutex_core::{AfterFailover, AfterRestart};
use std::time::Duration;

/// A lease that outlasts a failover with the documented settings of the servers.
const EXPIRY: Duration = Duration::from_secs(15);
/// How long a primary that Sentinel has replaced may go on renewing leases.
const SENTINEL_SLACK: Duration = Duration::from_secs(12);

/// The URL for all clients, without logins. `may_acknowledge`: whether `acknowledged_by=1` suits
/// the servers and the other settings.
pub(super) fn recommended(urls: &[UrlSummary], may_acknowledge: bool) -> Finding {
    let has_sentinel = urls.iter().any(|url| url.address.contains("+sentinel://"));
    let slack = if has_sentinel { SENTINEL_SLACK } else { Duration::ZERO };
    let longest = urls.iter().find_map(|it| it.deployment.longest_lease).unwrap_or(EXPIRY + slack);
    let with_settings = |url: &UrlSummary| {
        let settings = url.deployment;
        let replicas = settings.acknowledged_by.or(may_acknowledge.then_some(1));
        let parameters = [
            Some(format!("longest_lease={}", longest.as_secs_f64())),
            replicas.map(|replicas| format!("acknowledged_by={replicas}")),
            (settings.after_restart == Some(AfterRestart::GrantAtOnce))
                .then(|| "after_restart=grant_at_once".into()),
            (settings.after_failover == Some(AfterFailover::GrantAtOnce))
                .then(|| "after_failover=grant_at_once".into()),
        ];
        let query = parameters.into_iter().flatten().collect::<Vec<_>>().join("&");
        // The address of a Unix socket already has the parameter `db`.
        let separator = if url.address.contains('?') { '&' } else { '?' };
        format!("{}{separator}{query}", url.address)
    };
    let mut text = urls.iter().map(with_settings).collect::<Vec<_>>().join(" ");
    text += " for all clients, with your login and TLS parameters; longest_lease should be their \
             longest expiry";
    if has_sentinel {
        text += &format!(", plus {} s with Sentinel", slack.as_secs());
    }
    let expiry = longest.saturating_sub(slack);
    if expiry.is_zero() {
        text += ". Yours leaves no such margin: raise it";
    } else {
        let expiry = expiry.as_secs_f64();
        text += &format!(": set expiry to {expiry} s in programs, and pass `--expiry {expiry}`");
    }
    Finding::ok("url", text)
}
