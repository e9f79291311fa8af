//! The servers, the URL and the fault of each scenario.
//!
//! In ten harder cases, a Sentinel is likely to vouch for a replaced primary. Each side keeps five
//! locks with leases of 15 s, and waits for the five of the other side. Default clients meet these
//! faults, the first three both with packets dropped and with the link down:
//!
//! - The isolated Sentinel has a `down-after-milliseconds` of 30 s, and the others of 3 s.
//! - Servers with default settings get `SENTINEL FAILOVER` as the cut begins.
//! - The isolated Sentinel restarts five times with its state.
//! - Its pings resume a minute before anything else, with or without the hellos on its peers' old
//!   connections.
//!
//! Recommended clients, with `acknowledged_by` of 1 for two replicas and 2 for three, meet
//! `SENTINEL FAILOVER` while one side reaches the old primary but no Sentinel.

use super::network::Cut;
use super::servers::{Address, Topology};
use crate::crowd::DEFAULT_LEASE;
use std::time::Duration;

/// After how long a silence the servers replace a primary.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Timing {
    /// After 3 s.
    Tuned,
    /// The same, but the Sentinel beside the primary would wait for 30 s.
    Uneven,
    /// After 1 s, for leases of 5 s.
    Fast,
    /// The servers and Sentinels have no settings beyond their addresses.
    Defaults,
}

/// What else happens during the cut.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    /// `SENTINEL FAILOVER` on the majority's side, which waits for no timeout.
    ForceFailover,
    /// Restarts the isolated Sentinel several times, from the file that it has written.
    RestartSentinel,
    /// Lets the isolated Sentinel ping its peers, while no news reaches it or its clients.
    ResumePings,
    /// The same, and the peers' old connections deliver the hellos that have waited in them.
    ResumeOldHellos,
}

#[derive(Clone, Copy)]
pub(super) struct Scenario {
    pub(super) topology: Topology,
    pub(super) timing: Timing,
    /// Whether the clients have the production page's URL instead of the plain one.
    pub(super) is_recommended: bool,
    pub(super) cut: Cut,
    pub(super) action: Option<Action>,
    /// A row of the table compares with the plain lock. Other scenarios only test for safety.
    pub(super) is_row: bool,
}

impl Scenario {
    pub(super) fn all() -> Vec<Self> {
        let row = Self {
            topology: Topology::Sentinel,
            timing: Timing::Tuned,
            is_recommended: false,
            cut: Cut::DropPackets,
            action: None,
            is_row: true,
        };
        let mut all =
            [Timing::Defaults, Timing::Uneven].map(|it| Self { timing: it, ..row }).to_vec();
        for topology in [
            Topology::Sentinel,
            Topology::SentinelWithReplica,
            Topology::Cluster,
            Topology::OneAddress(Address::Splits),
            Topology::OneAddress(Address::Moves),
        ] {
            all.extend([false, true].map(|is_recommended| Self {
                topology,
                is_recommended,
                ..row
            }));
        }
        all.insert(4, Self { timing: Timing::Fast, is_recommended: true, ..row });
        let (case, action) = (Self { is_row: false, ..row }, Some(Action::ForceFailover));
        for cut in [Cut::DropPackets, Cut::LinkDown] {
            all.push(Self { cut, timing: Timing::Uneven, ..case });
            all.push(Self { cut, timing: Timing::Defaults, action, ..case });
            all.push(Self { cut, action: Some(Action::RestartSentinel), ..case });
        }
        let heals = [Action::ResumePings, Action::ResumeOldHellos];
        all.extend(heals.map(|it| Self { action: Some(it), ..case }));
        for replicas in [2, 3] {
            let (topology, cut) = (Topology::SentinelsApart { replicas }, Cut::HideSentinels);
            all.push(Self { topology, cut, action, is_recommended: true, ..case });
        }
        all
    }

    /// The first cells of a table row, or the same facts as a phrase.
    pub(super) fn name(self) -> String {
        let timing = match self.timing {
            Timing::Tuned => "tuned to 3 s",
            Timing::Uneven => "tuned to 3 s, isolated Sentinel 30 s",
            Timing::Fast => "tuned to 1 s",
            Timing::Defaults => "default (30 s)",
        };
        let clients = match self.timing {
            Timing::Fast => "faster",
            _ if self.is_recommended => "recommended",
            _ => "default",
        };
        let topology = self.topology.name();
        if self.is_row {
            return format!("{topology} | {timing} | {clients}");
        }
        let action = match self.action {
            Some(Action::ForceFailover) => "; SENTINEL FAILOVER",
            Some(Action::RestartSentinel) => "; the isolated Sentinel restarts",
            Some(Action::ResumePings) => "; pings resume first",
            Some(Action::ResumeOldHellos) => "; pings and old hellos resume first",
            None => "",
        };
        format!("{topology}; servers {timing}; clients {clients}; {:?}{action}", self.cut)
    }

    /// Outlasts the failover and the default pause, so that the majority grants free locks again.
    pub(super) fn cut_length(self) -> Duration {
        let waits_30_s = self.timing == Timing::Defaults && self.action.is_none();
        Duration::from_secs(if waits_30_s { 110 } else { 80 })
    }

    /// In a safety case, the majority's holders must outlast the failover, as 7 s often do not.
    pub(super) fn lease(self) -> Duration {
        match self.timing {
            Timing::Fast => crate::FAST_LEASE,
            _ if self.is_recommended || !self.is_row => Duration::from_secs(15),
            _ => DEFAULT_LEASE,
        }
    }

    /// The plain URL, or that of "Settings to copy" in docs/operations/production.md.
    pub(super) fn url(self) -> String {
        let url = self.topology.url();
        if !self.is_recommended {
            return url;
        }
        let (longest, half) = (self.lease().as_secs(), self.topology.replicas().div_ceil(2));
        format!("{url}?longest_lease={longest}&acknowledged_by={half}")
    }
}
