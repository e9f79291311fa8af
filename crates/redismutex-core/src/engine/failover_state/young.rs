//! A server that has just started grants no new lock.
//!
//! A new client cannot tell a first start from a restart that has lost locks. So a server is
//! *young* until its uptime exceeds a request's horizon (see `protection.rs`), and the client
//! *withholds* its acquires until then. A negative uptime says nothing about the age, so it counts
//! as a start at the client's first handshake.
//!
//! At a single server or a voter, the client stores nothing, because a record could mislead clients
//! that come from another server. With Sentinel or a cluster, its looks are calls of
//! `check_era.lua` that record the wait too, or a planned failover to an older replica would escape
//! it. With `always_pause` it tells that script of a restart there, and has no need to wait.
//!
//! The first row that fits decides:
//!
//! | the client | its next step |
//! |---|---|
//! | has waited for 3 s | it checks once that the uptime grows |
//! | has read a pause for lost grants from `check_era.lua` | none: the scripts decide |
//! | has a reason to run `check_era.lua`, or has seen a recorded pause since | it runs that script |
//! | has not looked at the era record for 0.5 s, or since the server became old | it looks |
//! | finds the server young | it withholds the acquire |
//! | finds the server old | none |
//!
//! No script obeys a pause if the request has a weaker dialect, or if `check_era.lua` gets no
//! replication id. The client then withholds its acquires whatever is recorded.

use crate::Instant;
use crate::engine::failover_state::era_cache::Era;
use crate::engine::failover_state::protection::{LocalHosts, Protection, YoungRule};
use crate::engine::failover_state::server_state::UPTIME_ERROR;
use crate::engine::server_facts::{Dataset, ServerFacts};
use crate::protocol::{Fault, failover};
use crate::sync::{Mutex, lock};
use crate::wait::{SHORTEST_YOUTH, USUAL_YOUTH};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// How often a client that waits looks for a pause that a holder or an operator has recorded.
pub(crate) const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// What a request does at a young server, as in the table above.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum YoungStep {
    /// INFO, because a proxy may show the same uptime for ever.
    CheckUptime,
    CheckEra,
    Look,
    /// The server is young for this much longer.
    Withhold(Duration),
}

/// The facts about an acquire that decide its [`YoungStep`].
#[derive(Clone, Copy)]
pub(crate) struct YoungRequest<'a> {
    pub(crate) lease: Duration,
    pub(crate) mutex_expiry: Option<Duration>,
    /// The pause that the request would ask `check_era.lua` for.
    pub(crate) pause: Duration,
    /// The last reply of `check_era.lua` about the server, on the request's connection.
    pub(crate) era: Option<&'a Era>,
    /// Whether the server needs `check_era.lua` at any age.
    pub(crate) needs_gate: bool,
    /// Whether the server has refused the full scripts, so that the request obeys no pause.
    pub(crate) has_fallen_back: bool,
    pub(crate) can_read_era: bool,
    /// Whether this request has looked. On a slow link, each look is outdated by its reply.
    pub(crate) has_looked: bool,
}

/// What a client has seen before its first handshake with a server process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RestartEvidence {
    None,
    /// It has found the server down, as it also does just before a first start.
    Outage,
    /// It has known an earlier process.
    OtherProcess,
}

/// Knows whether one server is young.
pub(crate) struct YoungWatch {
    protection: Protection,
    /// Whether `youth` is set. Every acquire reads this, so it needs no lock.
    is_watching: AtomicBool,
    youth: Mutex<Option<Youth>>,
}

/// A server process that is young for some lease.
#[derive(Clone, Copy)]
struct Youth {
    /// When the first handshake has read `uptime_s`.
    read: Instant,
    uptime_s: i64,
    /// Whether the server counts as a developer's, which makes its youth the shortest.
    is_brief: bool,
    /// Whether it would be brief with `after_restart=local`.
    may_be_brief: bool,
    is_private: bool,
    /// Whether the first handshake has found loaded data, or has not asked because the client knew
    /// an earlier process. That one may have started empty just before, which then counts.
    may_have_data: bool,
    has_checked_uptime: bool,
    /// Whether a `check_era.lua` has got no replication id from this process. The other lane and
    /// later connections may have no reason to run that script, so they rely on this.
    lacks_history: bool,
    /// The end of the longest wait that an acquire has begun.
    awaited_until: Instant,
    /// When the last look that has been answered was sent.
    looked: Option<Instant>,
    /// When a look first found a recorded pause.
    found_pause: Option<Instant>,
}

/// The uptime from which no server is young for a request for `lease`.
pub(super) fn span(protection: &Protection, lease: Duration) -> Duration {
    match protection.when_young {
        YoungRule::Waits(_) => {
            // `young.lua` relies on whole seconds.
            let horizon = Duration::from_secs_f64(protection.horizon(lease).as_secs_f64().ceil());
            (horizon + UPTIME_ERROR).max(SHORTEST_YOUTH)
        }
        YoungRule::AlwaysPauses | YoungRule::PausesInFallback => {
            protection.longest.length + UPTIME_ERROR
        }
        YoungRule::Grants => Duration::ZERO,
    }
}

fn left_until(until: Instant, now: Instant) -> Option<Duration> {
    (now < until).then(|| now.until(until))
}

impl Youth {
    /// When the server is old enough for a request for `lease`.
    fn until(self, protection: &Protection, lease: Duration) -> Instant {
        let span = if self.is_brief { SHORTEST_YOUTH } else { span(protection, lease) };
        let age = Duration::from_secs(self.uptime_s.try_into().unwrap_or(0));
        self.read + span.saturating_sub(age)
    }

    fn is_look_due(self, until: Instant, now: Instant, has_looked: bool) -> bool {
        let Some(looked) = self.looked else { return true };
        if now < until {
            return !has_looked && looked + LOOK_INTERVAL <= now;
        }
        // A holder may have recorded a longer pause since the client's last try.
        looked < until
    }

    fn step(
        self,
        protection: &Protection,
        request: YoungRequest<'_>,
        now: Instant,
    ) -> Option<YoungStep> {
        let until = self.until(protection, request.lease);
        if until <= self.read {
            return None;
        }
        let withheld = left_until(until, now).map(YoungStep::Withhold);
        let may_stand_still = matches!(protection.when_young, YoungRule::Waits(_))
            && !self.has_checked_uptime
            && self.read + SHORTEST_YOUTH <= now;
        if withheld.is_some() && may_stand_still {
            return Some(YoungStep::CheckUptime);
        }
        if request.has_fallen_back || self.lacks_history {
            return withheld;
        }
        if !is_awaited(protection) {
            return None;
        }
        // Only a script that reads the record would obey its pause.
        if !request.can_read_era {
            return withheld;
        }
        if let Some(era) = request.era.filter(|era| era.covers_lost_grants()) {
            return (era.longest() < request.pause).then_some(YoungStep::CheckEra);
        }
        let needs_check = match request.era {
            None => request.needs_gate || self.found_pause.is_some(),
            Some(era) => self.found_pause.is_some_and(|found| era.asked < found),
        };
        if needs_check {
            return Some(YoungStep::CheckEra);
        }
        if self.is_look_due(until, now, request.has_looked) {
            return Some(YoungStep::Look);
        }
        withheld
    }
}

/// Whether the client waits at a young server whose scripts can obey a pause.
fn is_awaited(protection: &Protection) -> bool {
    match protection.when_young {
        YoungRule::Waits(_) => true,
        YoungRule::AlwaysPauses => !protection.fails_over,
        YoungRule::PausesInFallback | YoungRule::Grants => false,
    }
}

impl YoungWatch {
    pub(super) fn new(protection: Protection) -> Self {
        Self { protection, is_watching: AtomicBool::new(false), youth: Mutex::new(None) }
    }

    /// Takes the first handshake with a server process. A later one could only move the end by the
    /// rounding of the uptime.
    pub(super) fn on_new_process(&self, facts: &ServerFacts, evidence: RestartEvidence) {
        // A local address only suggests a developer's machine, and an outage outweighs that.
        let may_be_first_start = evidence == RestartEvidence::None || facts.is_private;
        let is_empty = facts.dataset == Dataset::StartedEmpty;
        let is_local = match self.protection.when_young {
            YoungRule::Waits(LocalHosts::ThisHost) => {
                is_empty && facts.is_local && may_be_first_start
            }
            YoungRule::Waits(LocalHosts::Any) => true,
            YoungRule::AlwaysPauses | YoungRule::PausesInFallback | YoungRule::Grants => false,
        };
        let may_be_brief = evidence != RestartEvidence::OtherProcess;
        // A planned failover during the first wait of a service must fail no call.
        let follows_empty_start =
            self.get().is_some_and(|it| !it.may_have_data && facts.read < self.latest_end(it));
        let youth = facts.uptime.seconds().map(|uptime_s| Youth {
            read: facts.read,
            uptime_s,
            is_brief: is_local && may_be_brief,
            may_be_brief,
            is_private: facts.is_private,
            may_have_data: facts.dataset != Dataset::StartedEmpty && !follows_empty_start,
            has_checked_uptime: false,
            lacks_history: false,
            awaited_until: facts.read,
            looked: None,
            found_pause: None,
        });
        let youth = youth.filter(|youth| facts.read < self.latest_end(*youth));
        self.set(&mut lock(&self.youth), youth);
    }

    fn latest_end(&self, youth: Youth) -> Instant {
        youth.until(&self.protection, Duration::MAX)
    }

    pub(crate) fn is_watching(&self) -> bool {
        self.is_watching.load(Ordering::Acquire)
    }

    fn get(&self) -> Option<Youth> {
        if self.is_watching() { *lock(&self.youth) } else { None }
    }

    fn set(&self, youth: &mut Option<Youth>, new: Option<Youth>) {
        *youth = new;
        self.is_watching.store(new.is_some(), Ordering::Release);
    }

    /// For how much longer the server is young for a lease of the mutex's `expiry`.
    pub(crate) fn left(&self, now: Instant) -> Option<Duration> {
        left_until(self.get()?.until(&self.protection, Duration::ZERO), now)
    }

    /// As [`left`](Self::left), if the client withholds its acquires for that long even where
    /// scripts work, and has found no recorded pause that decides instead.
    pub(crate) fn wait(&self, now: Instant) -> Option<Duration> {
        self.wait_of_mutex(None, now)
    }

    /// As [`wait`](Self::wait), for a mutex that may have its own `expiry`.
    pub(crate) fn wait_of_mutex(&self, expiry: Option<Duration>, now: Instant) -> Option<Duration> {
        let youth = self.get()?;
        let until = youth.until(&self.protection.of_mutex(expiry), Duration::ZERO);
        let is_undecided = youth.found_pause.is_none();
        if is_undecided && is_awaited(&self.protection) { left_until(until, now) } else { None }
    }

    /// The rest of the wait that `check_era.lua` is to record.
    pub(crate) fn wait_to_record(&self, now: Instant) -> Option<Duration> {
        let is_recorded = self.protection.fails_over && is_awaited(&self.protection);
        if is_recorded { left_until(self.get()?.awaited_until, now) } else { None }
    }

    /// The fault for an acquire that the server at `address` makes wait for `left`.
    pub(crate) fn fault_at(&self, address: &str, left: Duration) -> Fault {
        let local_would_help = self.get().is_some_and(|it| it.may_be_brief && !it.is_brief);
        match self.is_long(left) {
            true => failover::long_young_fault_at(address, left, local_would_help),
            false => failover::young_fault_at(address, left, local_would_help),
        }
    }

    /// Whether a wait for `left` is [long](Fault::is_long_young_wait). None is at a negative
    /// uptime, where each new process waits anew, so that one with a limit would never get a lock.
    pub(crate) fn is_long(&self, left: Duration) -> bool {
        left > USUAL_YOUTH && self.get().is_some_and(|it| it.may_have_data && it.uptime_s >= 0)
    }

    /// Whether the wait is the brief one that follows each start of the private server.
    pub(crate) fn is_routine(&self) -> bool {
        self.get().is_some_and(|youth| youth.is_private && youth.is_brief)
    }

    /// Whether the server counts as young because its uptime is negative.
    pub(crate) fn is_due_to_clock(&self, now: Instant) -> bool {
        self.get().is_some_and(|youth| youth.uptime_s < 0 && now < self.latest_end(youth))
    }

    /// Whether a read has to look first, so that it reports the wait only while that lasts.
    pub(crate) fn is_look_due(&self, now: Instant) -> bool {
        let Some((left, youth)) = self.wait(now).zip(self.get()) else { return false };
        youth.is_look_due(now + left, now, false)
    }

    /// The step before an acquire; `None` if it may be sent.
    pub(crate) fn step(&self, request: YoungRequest<'_>, now: Instant) -> Option<YoungStep> {
        let watched = &mut *lock(&self.youth);
        let youth = watched.as_mut()?;
        let protection = self.protection.of_mutex(request.mutex_expiry);
        let step = youth.step(&protection, request, now);
        if step.is_some() {
            let until = youth.until(&protection, request.lease);
            youth.awaited_until = youth.awaited_until.max(until);
        } else if self.latest_end(*youth) <= now {
            self.set(watched, None);
        }
        step
    }

    /// Takes a `check_era.lua` that was refused, or got no replication id.
    pub(super) fn on_missing_history(&self) {
        if let Some(youth) = &mut *lock(&self.youth) {
            youth.lacks_history = true;
        }
    }

    /// Takes the reply to a look that was sent at `sent`. `found_pause` is when it has shown a
    /// pause for lost grants.
    pub(crate) fn on_look(&self, sent: Instant, found_pause: Option<Instant>) {
        let Some(youth) = &mut *lock(&self.youth) else { return };
        youth.looked = youth.looked.max(Some(sent));
        youth.found_pause = youth.found_pause.or(found_pause);
    }

    /// Takes the reply to [`YoungStep::CheckUptime`]. Returns true, once, if the uptime has not
    /// grown, which ends the wait.
    pub(crate) fn on_uptime(&self, uptime_s: Option<i64>) -> bool {
        let watched = &mut *lock(&self.youth);
        let Some(youth) = watched.as_mut().filter(|youth| !youth.has_checked_uptime) else {
            return false;
        };
        youth.has_checked_uptime = true;
        // A lower uptime is that of another process, or of a clock that was set back.
        let stands_still = uptime_s == Some(youth.uptime_s);
        if stands_still {
            self.set(watched, None);
        }
        stands_still
    }
}

#[cfg(test)]
mod tests;
