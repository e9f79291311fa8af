//! Finds out whether keys would open before the end of a future pause.

use super::acl::Denial;
use crate::tools::survey::{opens_keys_early, text_of};
use redismutex::blocking::Server;
use redismutex::unstable::UrlSummary;
use redismutex_core::protocol::failover::LEASES;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyOpening {
    /// Each key waits for the leases of its family.
    Early,
    /// Another client relies on the whole pause.
    Prevented,
    /// This URL or this user gets the whole pause.
    Never,
}

impl KeyOpening {
    /// Changes nothing.
    pub(super) fn at(server: &Server, urls: &[UrlSummary], denial: Option<&Denial>) -> Self {
        let is_denied = matches!(denial, Some(Denial::Rules(missing)) if missing.lacks_leases());
        if is_denied || !opens_keys_early(urls) {
            return Self::Never;
        }
        match is_born_ahead(server) {
            Some(true) => Self::Prevented,
            Some(false) => Self::Early,
            None => Self::Never,
        }
    }
}

/// Whether the hash of declared leases counts only from a future time, which is how a client
/// demands the whole pause. `None` if the server refuses a command.
fn is_born_ahead(server: &Server) -> Option<bool> {
    let born = server.command(&[b"HGET", LEASES, b"born"]).ok()?;
    let Some(born) = text_of(&born) else { return Some(false) };
    let born_s = born.split(' ').next()?.parse::<u64>().ok()? / 1_000_000;
    let time = server.command(&["TIME"]).ok()?;
    let now_s: u64 = text_of(time.list()?.first()?)?.parse().ok()?;
    Some(born_s > now_s)
}
