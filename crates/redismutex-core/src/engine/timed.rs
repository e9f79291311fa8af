//! Timed locks, as Python's `Lock` with a `timeout` has them.
//!
//! Other clients may release such a lock by its token. A block or an extension shows that its
//! holder still wants the lock, and so restores it like any other. Without those, the lock is
//! [`Bare`](super::HoldMode::Bare).

use crate::engine::connection::Lane;
use crate::engine::env::Env;
use crate::engine::extend::ExtensionInFlight;
use crate::engine::holding::held_lock::HeldLock;
use crate::engine::lease::restorable::RestorableLease;
use crate::operation::{Error, RetriedWrite, Step};
use crate::protocol::Fault;
use std::time::Duration;

/// Sets the lease to `expiry` from now, as [`RetriedWrite::set_lease`] does. While the lease is
/// valid, this also restores a lock that the server has forgotten.
///
/// A lock that is [renewed until a latest end](HeldLock::renew_until) keeps its short lease,
/// and `expiry` moves that end. It moves closer at once, and away only on success.
///
/// # Errors
/// Those of [`RetriedWrite::step`]. Only the server says that the lock is lost, never the deadline.
pub async fn extend_timed<E: Env>(held: &mut HeldLock<E>, expiry: Duration) -> Result<(), Error> {
    let servers = held.claim.servers().clone();
    let lease = held.lease().clone();
    let env = servers.env();
    let started = env.now();
    let length = expiry.max(started.until(lease.kept_until()));
    let latest_end = lease.latest_end();
    let expiry = latest_end.map_or(length, |_| length.min(lease.expiry()));
    latest_end.inspect(|end| lease.renew_until((*end).min(started + length)));
    let fence = servers.carried_fence(lease.fence);
    let mut write = RetriedWrite::extend(lease.keys.clone(), lease.token.clone(), expiry, fence)
        .with_patience(lease.patience);
    held.claim.arm(None, expiry);
    loop {
        let now = env.now();
        match write.step(now)? {
            Step::Ask(request) => {
                let started = lease.extend(now, expiry);
                if started.as_ref().is_some_and(|it| it.has_shortened) {
                    held.renewal.reschedule();
                }
                let extension = started.map(|it| it.extension);
                let cuts = write.conditional_cuts;
                let may_shorten = cuts > 0 || servers.replaces_leases(&lease.keys);
                let holder = RestorableLease { lease: lease.clone(), releases: false };
                let ask =
                    servers.ask(Lane::Callers, request, write.reply_deadline(now, env.limits()));
                let ask = ask.made_for(extension.is_some().then_some(holder));
                let mut in_flight =
                    ExtensionInFlight { env, lease: &lease, extension, ask, may_shorten };
                let mut response = (&mut in_flight.ask).await;
                write.answered(env.now(), response.reply.clone());
                if write.conditional_cuts > cuts {
                    // The server has only named the end of a longer lease, which proves nothing.
                    response.reply = Err(Fault::not_sent("the lease is not shortened yet"));
                }
                in_flight.finish(response);
            }
            Step::Wait(sleep) => env.sleep_until(now + sleep).await,
            Step::Done(()) => {
                latest_end.inspect(|_| lease.renew_until(now + length));
                held.renewal.reschedule();
                return Ok(());
            }
        }
    }
}
