//! Whether the server that has sent a reply is still the primary.
//!
//! Each kind of server has its own evidence: `sentinels`, `one_address`, and `waking` for a
//! cluster. All yield an [`Authority`], and only [`Authority::apply`] acts on it.

use crate::Instant;
use crate::engine::connection::Connection;
use crate::engine::failover_checks::attempt::RequestAttempt;
use crate::engine::failover_checks::phase::{CheckPhase, NextStep, PrimaryCheck};
use crate::engine::failover_checks::{one_address, sentinels, waking};
use crate::machine::Response;
use crate::protocol::Fault;
use std::task::{Context, Poll, ready};

/// What the evidence says of a reply that the caller would rely on.
pub(super) enum Authority {
    /// The reply counts.
    Confirmed,
    /// The reply is held back until this check has ended.
    Checking(PrimaryCheck),
    /// The caller gets this fault instead, although the request has run.
    Denied(Fault),
}

impl Authority {
    pub(super) fn apply(self, response: Response) -> NextStep {
        match self {
            Self::Confirmed => NextStep::Finish(response),
            Self::Checking(check) => NextStep::Wait(CheckPhase::CheckingPrimary(check, response)),
            Self::Denied(fault) => NextStep::Finish(Response { reply: Err(fault), ..response }),
        }
    }
}

/// Polls the `check` that holds back the reply to a request that was written at `sent`.
pub(super) fn poll(
    attempt: &impl RequestAttempt,
    connection: &impl Connection,
    check: &PrimaryCheck,
    sent: Instant,
    cx: &mut Context<'_>,
) -> Poll<Authority> {
    match check {
        PrimaryCheck::Sentinels(query) => {
            ready!(query.poll(cx));
            Poll::Ready(sentinels::on_answered(attempt, connection))
        }
        PrimaryCheck::ReplicaPoll(reading) => {
            one_address::poll_late_reading(attempt, connection, reading, sent, cx)
        }
        PrimaryCheck::AddressProbe => one_address::poll_answer(attempt, connection, sent, cx),
        PrimaryCheck::Waking(check) => {
            check.poll(cx).map(|outcome| waking::on_checked(attempt, connection, check, outcome))
        }
    }
}
