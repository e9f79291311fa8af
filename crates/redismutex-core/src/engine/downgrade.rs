//! Turns a write lock into a read lock, with no moment at which the lock is free.

use crate::Instant;
use crate::engine::acquire::{AcquireError, Attempt, acquire_from};
use crate::engine::env::Env;
use crate::engine::event::EventKind;
use crate::engine::extend::send_extension;
use crate::engine::holding::held_lock::HeldLock;
use crate::engine::lease::reader::WITHOUT_SCRIPTS;
use crate::machine::{ExtensionResult, LeaseState, LossReason};
use crate::protocol::Fault;

const IN_QUORUM: &str = "a quorum has no read locks, so this lock cannot be downgraded: keep the \
    write lock, or use one server, Sentinel or a cluster";

/// Why a downgrade returned no read lock.
pub enum DowngradeFailure<E: Env> {
    /// The lock cannot be downgraded, for the given reason. Nothing was sent, and it is still held.
    Refused(Box<HeldLock<E>>, &'static str),
    /// The lock was lost before the server could downgrade it.
    Lost(LossReason),
    /// The server refused the downgrade or did not answer. Both locks are being released.
    Fault(Fault),
}

/// Turns the mutex `writer` into a read lock, and admits the readers at the head of the queue.
///
/// # Errors
/// [`DowngradeFailure`].
///
/// # Cancel safety
/// Dropping the future releases the lock, whichever of the two it is by then.
pub async fn downgrade<E: Env>(writer: HeldLock<E>) -> Result<HeldLock<E>, DowngradeFailure<E>> {
    let servers = writer.claim.servers().clone();
    let lease = writer.lease().clone();
    let env = servers.env();
    let keys = lease.keys.clone();
    let token = if servers.is_quorum() {
        Err(IN_QUORUM)
    } else if !servers.has_full_scripts(&keys) {
        Err(WITHOUT_SCRIPTS)
    } else {
        lease.reader_token()
    };
    let token = match token {
        Ok(token) => token,
        Err(why) => return Err(DowngradeFailure::Refused(Box::new(writer), why)),
    };
    let report_loss = |reason| {
        env.report(lease.event(EventKind::Lost { reason, fence: lease.fence }));
    };

    // In a failover pause this renewal restores the lock. Only then does the server accept the
    // downgrade and admit other readers.
    let is_renewed = loop {
        let Some(renewal) = lease.renew(env.now(), false) else { break false };
        match send_extension(&servers, &lease, renewal, env.now(), Instant::NEVER).await {
            ExtensionResult::Extended(_) => break lease.is_valid(env.now()),
            ExtensionResult::RetryAt(when) => env.sleep_until(when).await,
            ExtensionResult::Lost | ExtensionResult::Refused(_) => break false,
        }
    };
    if !is_renewed {
        if let Ok(Some(reason)) = lease.expire(env.now()) {
            report_loss(reason);
        }
        // A lease with a few milliseconds left is not renewed, so ask why it is about to end.
        let reason = lease.loss_at(lease.deadline()).unwrap_or(LossReason::TakenAway);
        return Err(DowngradeFailure::Lost(reason));
    }

    // End the writer's lease before the request is sent. Once other readers may hold the lock, a
    // restore as a mutex would tell a new primary that there is no other holder.
    let settings = lease.reader_settings(env.now(), lease.read(LeaseState::renews));
    let HeldLock { renewal, mut claim, .. } = writer;
    drop(renewal);
    claim.mark_reported();
    // Unless the downgrade is confirmed, dropping `claim` releases the writer's token, and the
    // acquisition releases the reader's.
    let giver = Some(lease.token.clone());
    match acquire_from(giver, servers.clone(), &settings, keys, token, Attempt::Preliminary).await {
        Ok(reader) => {
            reader.lease().keep_for(env.now(), env.now().until(lease.kept_until()));
            claim.hand_over();
            env.report(lease.event(EventKind::Released));
            Ok(reader)
        }
        Err(AcquireError::Busy { .. }) => {
            lease.found_gone();
            report_loss(LossReason::TakenAway);
            Err(DowngradeFailure::Lost(LossReason::TakenAway))
        }
        Err(AcquireError::Fault(fault)) => {
            env.report(lease.event(EventKind::Unavailable(fault.clone())));
            Err(DowngradeFailure::Fault(fault))
        }
    }
}
