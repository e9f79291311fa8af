//! Gives the judge one interface to the guards of the engine and of the external driver.

use redismutex_core::engine::Lease;
use redismutex_core::external::Grant;
use redismutex_core::machine::LossReason;
use redismutex_core::{Fence, Instant};
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// A held lock as its holder sees it, which the judge compares with the server's records.
#[derive(Clone)]
pub(crate) enum Guard {
    Engine(Arc<Lease>),
    /// A `Grant` and its owner token.
    External(Rc<Grant>, Arc<str>),
    /// An owner token without a guard, and the deadline that its holder counts from its last
    /// extension; `None` once it no longer relies on that extension.
    Token(Arc<str>, Rc<Cell<Option<Instant>>>),
}

/// An instant before every deadline. If a `Grant` is invalid at this instant, it has not merely
/// expired: it was released or lost.
const EPOCH: Instant = Instant(0);

impl Guard {
    pub(super) fn token(&self) -> &Arc<str> {
        match self {
            Self::Engine(lease) => &lease.token,
            Self::External(_, token) | Self::Token(token, _) => token,
        }
    }

    pub(super) fn fence(&self) -> Option<Fence> {
        match self {
            Self::Engine(lease) => lease.fence,
            Self::External(grant, _) => grant.fence(),
            Self::Token(..) => None,
        }
    }

    pub(super) fn is_valid(&self, now: Instant) -> bool {
        match self {
            Self::Engine(lease) => lease.is_valid(now),
            Self::External(grant, _) => grant.is_valid(now),
            Self::Token(_, deadline) => deadline.get().is_some_and(|it| now < it),
        }
    }

    /// Whether the guard is neither released nor marked as lost, regardless of its deadline.
    pub(super) fn is_held(&self) -> bool {
        match self {
            Self::Engine(lease) => lease.is_held(),
            Self::External(grant, _) => grant.is_valid(EPOCH),
            Self::Token(_, deadline) => deadline.get().is_some(),
        }
    }

    /// The result is only meaningful while `is_held` is true.
    pub(super) fn deadline(&self) -> Instant {
        match self {
            Self::Engine(lease) => lease.deadline(),
            Self::External(grant, _) => EPOCH + grant.remaining(EPOCH),
            Self::Token(_, deadline) => deadline.get().unwrap_or(EPOCH),
        }
    }

    /// Why the lock was lost, if its holder knows of a loss. The engine knows of an expiry only
    /// after the deadline timer has fired.
    pub(super) fn loss(&self, now: Instant) -> Option<LossReason> {
        match self {
            Self::Engine(lease) => lease.loss(),
            Self::External(grant, _) => grant.loss(now),
            Self::Token(..) => None,
        }
    }

    /// The current lease length; `None` unless the engine holds the lock.
    pub(super) fn expiry(&self) -> Option<Duration> {
        match self {
            Self::Engine(lease) => Some(lease.expiry()),
            Self::External(..) | Self::Token(..) => None,
        }
    }
}
