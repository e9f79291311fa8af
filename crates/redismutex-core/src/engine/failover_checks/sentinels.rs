//! Holds back a lease from the primary of a Sentinel service, until its replicas or a Sentinel
//! confirm it. `protocol/failover/confirmation.rs` decides.

use crate::Instant;
use crate::engine::connection::Connection;
use crate::engine::failover_checks::attempt::RequestAttempt;
use crate::engine::failover_checks::authority::Authority;
use crate::engine::failover_checks::phase::PrimaryCheck;
use crate::protocol::failover::{WaitReply, confirmation};

/// Takes the `reply` to an INFO that was written at `sent`. `None` unless Sentinels can confirm the
/// server.
pub(super) fn on_replicas(
    attempt: &impl RequestAttempt,
    connection: &impl Connection,
    sent: Instant,
    reply: Option<&WaitReply>,
) -> Option<Authority> {
    let confirmation = attempt.eras()?.confirmation.as_ref()?;
    let lane = attempt.lane();
    let now = attempt.now();
    if let Some(reply) = reply {
        confirmation.on_replicas(lane, connection, sent, &reply.lags);
    }
    if confirmation.holds(lane, connection, now) {
        return Some(Authority::Confirmed);
    }
    let query = confirmation.ask_sentinels(lane, connection, now);
    Some(Authority::Checking(PrimaryCheck::Sentinels(query)))
}

/// Takes the end of [`PrimaryCheck::Sentinels`].
pub(super) fn on_answered(
    attempt: &impl RequestAttempt,
    connection: &impl Connection,
) -> Authority {
    match attempt.eras().is_some_and(|eras| eras.trusts(attempt.lane(), connection, attempt.now()))
    {
        true => Authority::Confirmed,
        false => Authority::Denied(confirmation::fault(&attempt.address())),
    }
}
