//! A server that has just started grants no new lock, with `after_restart=always_pause` or after a
//! fallback.
//!
//! A server is *young* until it is older than the longest lease. Until then a lease of an earlier
//! process may still run, of which a new client can find no trace. A negative uptime says
//! nothing about the age, so it counts as a start at the client's first handshake.
//!
//! No script obeys a pause if the request has a weaker dialect, or if `check_era.lua` gets no
//! replication id. A client whose [`FallbackWait`] asks for it then withholds its acquires from a
//! young server of any kind. The rest of this page is about `always_pause` with working scripts.
//!
//! Where a proof can end a pause, the client tells `check_era.lua` of a restart. That pause has to
//! be recorded, or a planned failover to an older replica would escape it.
//!
//! At a single server or a voter, the client waits and stores nothing, because a record could
//! mislead clients that come from another server. The first row that fits decides:
//!
//! | the client | its next step |
//! |---|---|
//! | has read a pause from `check_era.lua` | none: the scripts decide, as without the setting |
//! | has a reason to run `check_era.lua`, or has seen a recorded pause since | it runs that script |
//! | has not looked at the era record for 0.5 s, or since the server became old | it looks |
//! | finds the server young | it withholds the acquire |
//! | finds the server old | none, from now on |

use crate::Instant;
use crate::engine::connection::ServerFacts;
use crate::engine::failover_state::era_cache::Era;
use crate::engine::failover_state::protection::{FallbackWait, Protection};
use crate::engine::failover_state::server_state::UPTIME_ERROR;
use crate::protocol::failover::EraState;
use crate::sync::{Mutex, lock};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// How often a client that waits looks for a pause that a holder or an operator has recorded.
pub(crate) const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// What a request does at a young server, as in the table above.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum YoungStep {
    CheckEra,
    /// GET of the era record, which is far shorter than `check_era.lua`.
    Look,
    /// The server is young for this much longer.
    Withhold(Duration),
}

/// What a request knows at a server for which the client waits.
#[derive(Clone, Copy)]
pub(crate) struct YoungRequest<'a> {
    /// The last reply of `check_era.lua` on the request's connection.
    pub(crate) era: Option<&'a Era>,
    /// Whether the server needs `check_era.lua` even without the setting.
    pub(crate) needs_gate: bool,
    pub(crate) can_read_era: bool,
    /// Whether this request has looked. On a slow link, each look is outdated by its reply.
    pub(crate) has_looked: bool,
}

/// Knows whether one server is young.
#[derive(Default)]
pub(crate) struct YoungWatch {
    /// Whether `youth` is set. Every acquire reads this, so it needs no lock.
    is_watching: AtomicBool,
    youth: Mutex<Option<Youth>>,
}

#[derive(Clone, Copy)]
struct Youth {
    until: Instant,
    has_negative_uptime: bool,
    /// Whether a `check_era.lua` has got no replication id from this process. The other lane and
    /// later connections may have no reason to run that script, so they rely on this.
    lacks_history: bool,
    /// When the last look that has been answered was sent.
    looked: Option<Instant>,
    /// When a look first found a recorded pause.
    found_pause: Option<Instant>,
}

impl Youth {
    fn left(self, now: Instant) -> Option<Duration> {
        (now < self.until).then(|| now.until(self.until))
    }

    fn is_look_due(self, now: Instant, has_looked: bool) -> bool {
        let Some(looked) = self.looked else { return true };
        if now < self.until {
            return !has_looked && looked + LOOK_INTERVAL <= now;
        }
        // A holder may have recorded a longer pause since the client's last try.
        looked < self.until
    }

    fn step(self, request: YoungRequest<'_>, now: Instant) -> Option<YoungStep> {
        let withheld = self.left(now).map(YoungStep::Withhold);
        // Only a script that reads the record would obey its pause.
        if !request.can_read_era || request.era.is_some_and(Era::lacks_history) {
            return withheld;
        }
        if request.era.is_some_and(has_pause) {
            return None;
        }
        let needs_check = match request.era {
            None => request.needs_gate || self.found_pause.is_some(),
            Some(era) => self.found_pause.is_some_and(|found| era.asked < found),
        };
        if needs_check {
            return Some(YoungStep::CheckEra);
        }
        if self.is_look_due(now, request.has_looked) {
            return Some(YoungStep::Look);
        }
        withheld
    }
}

fn has_pause(era: &Era) -> bool {
    era.report.as_ref().is_some_and(|report| is_pause(report.state))
}

/// Whether an era record accounts for earlier leases. A pristine one only says that its writer knew
/// of none.
pub(crate) fn is_pause(state: EraState) -> bool {
    state != EraState::Pristine
}

impl YoungWatch {
    /// Takes the first handshake with a server process. A later one could only move the end by the
    /// rounding of the uptime. `knew_other`: this client has known an earlier process.
    pub(super) fn on_new_process(
        &self,
        protection: &Protection,
        facts: &ServerFacts,
        knew_other: bool,
    ) {
        let may_wait = match protection.fallback_wait {
            FallbackWait::AfterEachStart => true,
            FallbackWait::AfterRestart => knew_other,
            FallbackWait::Never => false,
        };
        let always_pauses = protection.when_young.is_some();
        debug_assert!(may_wait || !always_pauses);
        if !may_wait {
            return;
        }
        let span = protection.longest.length + UPTIME_ERROR;
        // Each new process would wait until the server restarts, which only `always_pause` asks
        // for.
        let has_negative_uptime = facts.has_negative_uptime && always_pauses;
        let left = match facts.uptime {
            Some(uptime) => span.saturating_sub(uptime),
            None if has_negative_uptime => protection.longest.length,
            None => Duration::ZERO,
        };
        let youth = Youth {
            until: facts.read + left,
            has_negative_uptime,
            lacks_history: false,
            looked: None,
            found_pause: None,
        };
        self.set(&mut lock(&self.youth), (!left.is_zero()).then_some(youth));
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

    /// For how much longer the server is young.
    pub(crate) fn left(&self, now: Instant) -> Option<Duration> {
        self.get()?.left(now)
    }

    /// As [`left`](Self::left), if no script would obey a pause for this request.
    pub(crate) fn fallback_wait(&self, has_fallen_back: bool, now: Instant) -> Option<Duration> {
        let youth = self.get()?;
        if has_fallen_back || youth.lacks_history { youth.left(now) } else { None }
    }

    /// Takes a `check_era.lua` that was refused, or got no replication id.
    pub(super) fn on_missing_history(&self) {
        if let Some(youth) = &mut *lock(&self.youth) {
            youth.lacks_history = true;
        }
    }

    /// Whether the server counts as young because its uptime is negative.
    pub(super) fn is_due_to_clock(&self, now: Instant) -> bool {
        self.get().is_some_and(|youth| youth.has_negative_uptime && now < youth.until)
    }

    /// As [`left`](Self::left), unless a look has found a recorded pause, which then decides.
    pub(super) fn wait(&self, now: Instant) -> Option<Duration> {
        let youth = self.get()?;
        if youth.found_pause.is_some() { None } else { youth.left(now) }
    }

    /// Whether a read has to look first, so that it reports the wait only while that lasts.
    pub(crate) fn is_look_due(&self, now: Instant) -> bool {
        self.wait(now).is_some() && self.get().is_some_and(|youth| youth.is_look_due(now, false))
    }

    /// The step before an acquire; `None` if it may be sent.
    pub(crate) fn step(&self, request: YoungRequest<'_>, now: Instant) -> Option<YoungStep> {
        let watched = &mut *lock(&self.youth);
        let youth = (*watched)?;
        let step = youth.step(request, now);
        if step.is_none() && youth.left(now).is_none() {
            self.set(watched, None);
        }
        step
    }

    /// Takes the reply to a look that was sent at `sent`.
    pub(super) fn on_look(&self, sent: Instant, has_pause: bool, now: Instant) {
        let Some(youth) = &mut *lock(&self.youth) else { return };
        youth.looked = youth.looked.max(Some(sent));
        if has_pause {
            youth.found_pause.get_or_insert(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Deployment;
    use crate::engine::failover_state::protection::ServerKind;

    const START: Instant = Instant(1_000_000_000);
    const SECOND: Duration = Duration::from_secs(1);
    const NEW: YoungRequest<'_> =
        YoungRequest { era: None, needs_gate: false, can_read_era: true, has_looked: false };

    fn watch(uptime: Duration) -> YoungWatch {
        let mut settings = Deployment { longest_lease: Some(SECOND * 15), ..Default::default() };
        settings.set_always_pause();
        let facts = ServerFacts { uptime: Some(uptime), read: START, ..ServerFacts::default() };
        let watch = YoungWatch::default();
        watch.on_new_process(&Protection::of(ServerKind::Standalone, settings), &facts, false);
        watch
    }

    #[test]
    fn server_is_young_until_its_uptime_is_a_second_above_the_longest_lease() {
        assert_eq!(watch(SECOND * 15).left(START), Some(SECOND));
        assert_eq!(watch(SECOND * 15).left(START + SECOND), None);
        assert!(!watch(SECOND * 16).is_watching());
    }

    #[test]
    fn client_looks_twice_a_second_and_once_when_the_server_is_old() {
        let watch = watch(SECOND * 6);
        assert_eq!(watch.step(NEW, START), Some(YoungStep::Look));
        watch.on_look(START, false, START);
        assert_eq!(watch.step(NEW, START), Some(YoungStep::Withhold(SECOND * 10)));
        assert_eq!(watch.step(NEW, START + LOOK_INTERVAL), Some(YoungStep::Look));
        let slow = YoungRequest { has_looked: true, ..NEW };
        assert_eq!(watch.step(slow, START + SECOND), Some(YoungStep::Withhold(SECOND * 9)));

        let late = START + SECOND * 100;
        assert_eq!(watch.step(slow, late), Some(YoungStep::Look));
        watch.on_look(late, false, late);
        assert_eq!(watch.step(NEW, late), None);
        assert!(!watch.is_watching());
    }
}
