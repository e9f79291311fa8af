//! Turns a write lock into a read lock, with no moment at which the lock is free.

use crate::engine::acquire::{AcquireError, FailureEvent, acquire_from};
use crate::engine::env::Env;
use crate::engine::event::EventKind;
use crate::engine::extend::send_extension;
use crate::engine::holding::held_lock::HeldLock;
use crate::engine::lease::Lease;
use crate::machine::{ExtensionResult, LeaseState, LossReason};
use crate::protocol::plain::Dialect;
use crate::protocol::{Fault, Share, ShareSettings};
use crate::{Instant, Settings};
use std::sync::Arc;
use std::time::Duration;

const ALREADY_A_SHARE: &str = "only a write lock can be downgraded, and this is a read lock or a \
    permit of a semaphore: keep using it as it is";
const IN_QUORUM: &str = "a quorum has no read locks, so this lock cannot be downgraded: keep the \
    write lock, or use one server, Sentinel or a cluster";
const WITHOUT_SCRIPTS: &str = "read locks need scripts that may use the lock's companion keys, so \
    this lock cannot be downgraded: keep the write lock, or give this user those permissions";

/// Why a downgrade returned no read lock.
pub enum DowngradeFailure<E: Env> {
    /// The lock cannot be downgraded, for the given reason. Nothing was sent, and it is still held.
    Refused(Box<HeldLock<E>>, &'static str),
    /// The lock was lost before the server could downgrade it.
    Lost(LossReason),
    /// The server refused the downgrade or did not answer. Both locks are being released.
    Fault(Fault),
}

impl Lease {
    /// The owner token of the read lock that this lease becomes.
    ///
    /// # Errors
    /// A message for a lease that cannot be downgraded.
    pub(crate) fn reader_token(&self) -> Result<Arc<str>, &'static str> {
        match Share::of_token(&self.token) {
            Some(_) => Err(ALREADY_A_SHARE),
            None if self.fence.is_none() => Err(WITHOUT_SCRIPTS),
            None => Ok(Share::READER.token(&self.token)),
        }
    }

    /// The settings of the read lock that this lease becomes at `now`. `min_hold` and `max_hold` do
    /// not start again, and neither does a lease without renewal.
    pub(crate) fn reader_settings(&self, now: Instant, renew: bool) -> Settings {
        let usable = |left: Duration| left.max(crate::SHORTEST_EXPIRY);
        let rest = usable(crate::lease::length_for(self.remaining(now)));
        let max_hold = self.read(LeaseState::hold_until).map(|until| usable(now.until(until)));
        Settings {
            block_time: Duration::ZERO,
            expiry: if renew { self.expiry() } else { rest.min(max_hold.unwrap_or(rest)) },
            renew,
            max_hold,
            min_hold: now.until(self.kept_until()).min(max_hold.unwrap_or(Duration::MAX)),
            label: self.label.clone(),
            share: ShareSettings { is_shared: true, ..ShareSettings::default() },
            ..Settings::default()
        }
    }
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
    } else if servers.node(&keys).dialect(&keys.lock) != Dialect::Scripts {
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
    match acquire_from(giver, servers.clone(), &settings, keys, token, FailureEvent::Omitted).await
    {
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
