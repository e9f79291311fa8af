//! How long a call waits, and for what. The options of each interface become values of [`Wait`],
//! and only the core keeps its clock.

use crate::defaults::DEFAULT_BLOCK_TIME;
use crate::protocol::Fault;
use std::time::Duration;

/// The sleep between two requests to a server that is not ready.
pub const SERVER_BACKOFF: Duration = Duration::from_millis(100);
/// No server is young for less. An uptime may be a second too long, which leaves living holders
/// 2 s to return and begin the pause.
pub(crate) const SHORTEST_YOUTH: Duration = Duration::from_secs(3);
/// The wait at a young server for a default lease. Only a longer one can count against a limit.
pub(crate) const USUAL_YOUTH: Duration = Duration::from_secs(8);

/// What one call waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wait {
    /// The longest wait for a busy lock; zero tries once.
    pub block_time: Duration,
    /// How much of a failover pause counts against `block_time`.
    pub pause: InPause,
    /// Whether the call stays at a server that has just started.
    pub young: AtYoungServer,
    /// Whether faults are retried within `block_time`.
    pub outage: InOutage,
    /// The longest wait for a server that is down or loads its data, even beyond `block_time`.
    pub for_server: Duration,
}

/// How much of a failover pause counts against the block time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InPause {
    /// All of it, because the user has set the block time.
    Counted,
    /// All but one lease: the default outlasts a restart, but no web request hangs for a minute.
    FreeForOneLease,
    /// As the default, and two further pauses are free if they end within this time.
    FreeWithin(Duration),
    /// None of it.
    Free,
}

/// What a call does at a server that has just started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AtYoungServer {
    /// As `Stays`, but a [long wait](Fault::is_long_young_wait) counts against a block time that
    /// the user has set, as a pause does.
    KeepsLimit,
    /// It waits, and that counts against no limit.
    Stays,
    /// It fails once it knows that the wait is long, and at the latest after this time. The caller
    /// has a better place to wait, as a task has in its broker.
    LeavesWithin(Duration),
}

/// What a call does if its server is unavailable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InOutage {
    /// It retries for the block time.
    Retry,
    /// It fails as a try does, until the server has replied once. A quorum ignores this.
    RetryAfterFirstReply,
    /// It waits neither for the server nor for a pause, because its work goes on without the lock.
    GiveUp,
}

impl Default for Wait {
    fn default() -> Self {
        Self { pause: InPause::FreeForOneLease, ..Self::at_most(DEFAULT_BLOCK_TIME) }
    }
}

impl Wait {
    /// The wait of a user who has set `block_time`.
    pub const fn at_most(block_time: Duration) -> Self {
        Self {
            block_time,
            pause: InPause::Counted,
            young: AtYoungServer::KeepsLimit,
            outage: InOutage::Retry,
            for_server: Duration::ZERO,
        }
    }

    /// This wait with a `block_time` that the user has set.
    #[must_use]
    pub fn limited_to(self, block_time: Duration) -> Self {
        Self { block_time, pause: InPause::Counted, ..self }
    }

    /// A single try, which follows this wait only at a young server and in an outage.
    #[must_use]
    pub fn single_try(self) -> Self {
        Self { young: self.young, outage: self.outage, ..Self::at_most(Duration::ZERO) }
    }

    /// What is left after `spent`.
    #[must_use]
    pub fn after(self, spent: Duration) -> Self {
        let block_time = self.block_time.saturating_sub(spent);
        Self { block_time, for_server: self.for_server.saturating_sub(spent), ..self }
    }

    /// For a run that is due for `period_left`, which the default wait does not lose to a pause.
    #[must_use]
    pub(crate) fn within_period(self, period_left: Duration) -> Self {
        match self.is_default() && !self.is_try() {
            true => Self { pause: InPause::FreeWithin(period_left), ..self },
            false => self,
        }
    }

    /// Whether the user has left the block time unset.
    pub fn is_default(&self) -> bool {
        matches!(self.pause, InPause::FreeForOneLease | InPause::FreeWithin(_))
    }

    /// Whether the call does not wait for a busy lock.
    pub fn is_try(&self) -> bool {
        self.block_time.is_zero()
    }

    /// Whether the wait at a young server, which `fault` reports, counts against the block time.
    pub(crate) fn counts_youth(&self, fault: &Fault) -> bool {
        let has_limit = self.young == AtYoungServer::KeepsLimit && self.pause == InPause::Counted;
        has_limit && fault.is_long_young_wait()
    }

    /// Whether the caller's work goes on without the lock if the server is unavailable.
    pub fn is_optional(&self) -> bool {
        self.outage == InOutage::GiveUp
    }

    /// Whether the call asks again after `fault`, because its server has yet to answer. It does not
    /// if the request may have run.
    pub(crate) fn awaits_server(&self, fault: &Fault) -> bool {
        let is_unready = fault.is_unready() || fault.is_auth_failure();
        let is_unanswered = fault.may_pass() && !fault.may_have_run() && !fault.is_pause();
        is_unready && is_unanswered && SERVER_BACKOFF < self.for_server
    }
}
