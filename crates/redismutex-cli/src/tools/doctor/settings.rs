//! Warns of a URL whose own settings allow two holders.

use super::Finding;
use super::url::skips_pause;
use redismutex_core::Deployment;

const CHECK: &str = "settings";

/// Whether a client with these settings distrusts a server that has just started, even if it has
/// never seen that server before.
pub(super) fn protects_new_client(settings: &Deployment) -> bool {
    !skips_pause(settings) && (settings.always_pauses || settings.acknowledged_by > Some(0))
}

pub(super) fn examine(settings: &Deployment, has_short_pause: bool) -> Option<Finding> {
    let text = if skips_pause(settings) {
        "grant_at_once: a restart or failover can give two holders; hint: remove that setting, \
         unless running twice is harmless"
    } else if has_short_pause {
        "your present URL can allow two holders after a crash; hint: use the URL in the row `url`"
    } else if !protects_new_client(settings) {
        "your present URL can allow two holders after a crash, because a new client takes a \
         server that has lost its data for a new one; hint: use the URL in the row `url`"
    } else {
        return None;
    };
    Some(Finding::warning(CHECK, text))
}
