//! The definition of a mutant.

use crate::fault_mix::FaultMix;
use redismutex_core::protocol::failover::{self, ERA, EraScope, ReplicaConfirmation};
use redismutex_core::protocol::{BatchScript, Script};
use std::path::Path;
use std::time::Duration;

/// A deliberate bug that the simulation must detect.
#[derive(Debug)]
pub struct Mutant {
    pub name: &'static str,
    /// The fault mix that exposes the bug.
    pub fault_mix: FaultMix,
    /// Whether only runs with shares expose the bug.
    pub needs_shares: bool,
    /// Whether only runs with single flights expose the bug.
    pub needs_flights: bool,
    /// Whether only runs with timed locks expose the bug.
    pub needs_timed_locks: bool,
    pub place: MutationSite,
}

/// Where a mutant's bug is inserted.
#[derive(Debug)]
pub enum MutationSite {
    /// Replaces the first text with the second in the Lua scripts.
    Script(&'static str, &'static str),
    /// Changes the behaviour of the simulated environment.
    World(InjectedBug),
    /// Replaces an expression in the core. The fields are the file, the old and the new text.
    Source(&'static str, &'static str, &'static str),
}

/// A bug that a mutant adds to the simulated environment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InjectedBug {
    /// No timer watches a deadline.
    NoTimer,
    /// Unanswered requests count as successful when their connection closes.
    SilenceIsSuccess,
    /// Unanswered requests count as never sent when their connection closes.
    SilenceIsNotSent,
    /// A replica of the new primary returns to the old primary, which was never demoted.
    /// It acknowledges the grants of the old primary, so both primaries can grant the same lock.
    ReplicaReturns,
    /// The Sentinels list one replica of two, so that one is enough to confirm the primary.
    OneReplicaIsListed,
    /// A Sentinel lists no others, so that it confirms the primary without hearing any.
    SentinelHasNoPeers,
    /// A Sentinel confirms the primary for its own `down-after-milliseconds`.
    DownAfterConfirms,
    /// A Sentinel reports no `last-ping-sent`, so that its start counts as a reply from all.
    StartCountsAsReply,
    /// A Sentinel whose pings are answered counts as informed of a failover.
    PingCountsAsHello,
    /// The first hellos after a partition count.
    CutIsForgotten,
    /// The user's own client reports every renewal as successful.
    ExternalRenewalNeverFails,
    /// No `external::Cleanup` is run.
    ExternalCleanupIsSkipped,
    /// A timed lock is confirmed and restored in the background outside a block too.
    IdleGuardRestores,
    /// A timed lock is extended without its guard, and so is not restored.
    HeartbeatGoesByToken,
}

pub(crate) const fn script(
    name: &'static str,
    fault_mix: FaultMix,
    from: &'static str,
    to: &'static str,
) -> Mutant {
    Mutant {
        name,
        fault_mix,
        needs_shares: false,
        needs_flights: false,
        needs_timed_locks: false,
        place: MutationSite::Script(from, to),
    }
}

pub(crate) const fn share_script(
    name: &'static str,
    fault_mix: FaultMix,
    from: &'static str,
    to: &'static str,
) -> Mutant {
    Mutant { needs_shares: true, ..script(name, fault_mix, from, to) }
}

pub(crate) const fn world(
    name: &'static str,
    fault_mix: FaultMix,
    injected_bug: InjectedBug,
) -> Mutant {
    Mutant {
        name,
        fault_mix,
        needs_shares: false,
        needs_flights: false,
        needs_timed_locks: false,
        place: MutationSite::World(injected_bug),
    }
}

pub(crate) const fn source(
    name: &'static str,
    fault_mix: FaultMix,
    file: &'static str,
    from: &'static str,
    to: &'static str,
) -> Mutant {
    Mutant {
        name,
        fault_mix,
        needs_shares: false,
        needs_flights: false,
        needs_timed_locks: false,
        place: MutationSite::Source(file, from, to),
    }
}

impl Mutant {
    pub(crate) const fn in_timed_locks(self) -> Self {
        Self { needs_timed_locks: true, ..self }
    }

    pub(crate) const fn in_flights(self) -> Self {
        Self { needs_flights: true, ..self }
    }

    pub(crate) fn script(&self, source: &str) -> String {
        match self.place {
            MutationSite::Script(from, to) => source.replace(from, to),
            _ => source.to_owned(),
        }
    }

    /// Whether the text to replace still occurs in the source.
    pub fn is_up_to_date(&self) -> bool {
        match self.place {
            MutationSite::Script(from, _) => {
                let (confirmed, scope) = (ReplicaConfirmation::NotNeeded, EraScope::Server);
                let check_era = failover::check_era(ERA, Duration::ZERO, "", confirmed, scope);
                let words = [check_era, failover::load()];
                let [check_era, restore] =
                    words.map(|words| words.into_iter().max_by_key(Vec::len));
                let mut sent = check_era.into_iter().chain(restore);
                Script::ALL.iter().any(|script| script.source().contains(from))
                    || BatchScript::ALL.iter().any(|script| script.source().contains(from))
                    || read_core("protocol/failover/prove.lua").contains(from)
                    || read_core("protocol/kinds/share/restore.lua").contains(from)
                    || sent.any(|source| String::from_utf8_lossy(&source).contains(from))
            }
            MutationSite::World(_) => true,
            MutationSite::Source(file, from, _) => read_core(file).contains(from),
        }
    }
}

/// The text of a source file of the core; empty if there is no such file.
fn read_core(file: &str) -> String {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../redismutex-core/src").join(file);
    std::fs::read_to_string(file).unwrap_or_default()
}
