//! A server's replication id and failover pause, as last read on each connection.

use crate::engine::connection::Lane;
use crate::engine::shared_reply::SharedReply;
use crate::protocol::failover::{EraReport, ScriptForm};
use crate::protocol::plain::RawCommand;
use crate::protocol::{Fault, FaultKind};
use crate::sync::{Mutex, lock, rank};
use crate::{ConnectionId, Instant};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

/// The replication id and failover pause of a server or slot, as one connection last read them.
#[derive(Clone)]
pub(crate) struct Era {
    /// The reply of `check_era.lua`, if it has run. Its replication id is empty if INFO is denied.
    pub(crate) report: Option<Arc<EraReport>>,
    /// Whether the user is denied access to the era record.
    pub(crate) is_refused: bool,
    pub(crate) paused_until: Instant,
    pub(crate) asked: Instant,
    pub(crate) answered: Instant,
}

impl Era {
    /// Takes the reply of `check_era.lua`, which is `None` if the script was refused.
    pub(crate) fn new(report: Option<EraReport>, asked: Instant, answered: Instant) -> Self {
        // The pause is counted from the reply, so it seems to end a little late. That can only
        // cause a needless restore, which is harmless.
        let left = report.as_ref().map_or(Duration::ZERO, |report| report.left);
        Self {
            is_refused: report.is_none(),
            report: report.map(Arc::new),
            paused_until: answered + left,
            asked,
            answered,
        }
    }

    /// The state before `check_era.lua` has run. A script that needs it to run replies SETTLING.
    fn unknown(now: Instant) -> Self {
        Self { is_refused: false, ..Self::new(None, now, now) }
    }

    /// Whether `check_era.lua` has replied, or was refused.
    pub(crate) fn was_read(&self) -> bool {
        self.report.is_some() || self.is_refused
    }

    /// Whether the server was granting locks, and so not in its pause, when it replied.
    pub(crate) fn was_granting(&self) -> bool {
        self.paused_until == self.answered
    }

    /// Whether the server refuses INFO inside scripts, or access to the era record.
    pub(crate) fn lacks_history(&self) -> bool {
        self.is_refused || self.report.as_ref().is_some_and(|report| report.history.is_empty())
    }

    /// See `PauseKind::covers_lost_grants`.
    pub(crate) fn covers_lost_grants(&self) -> bool {
        self.report.as_ref().is_some_and(|report| report.kind.covers_lost_grants())
    }

    /// Whether the reply is at most `age` old.
    pub(crate) fn is_within(&self, age: Duration, now: Instant) -> bool {
        now < self.answered + age
    }

    pub(crate) fn longest(&self) -> Duration {
        self.report.as_ref().map_or(Duration::MAX, |report| report.longest)
    }

    pub(crate) fn is_unconfirmed(&self) -> bool {
        self.report.as_ref().is_some_and(|report| report.is_unconfirmed())
    }
}

/// Whose failover pause a slot's era record stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SlotRole {
    /// The whole server's. Outside a cluster, that is the only record.
    Home,
    /// Only that of the locks in this slot.
    Locks,
}

/// A call of `check_era.lua` in flight. Its reply may have wakers, so drop it after unlocking.
pub(super) struct PendingCheck {
    pub(super) form: ScriptForm,
    pub(super) args: RawCommand,
    pub(super) reply: Arc<SharedReply>,
}

/// The failover state that one connection has read, by slot. A new connection starts empty.
#[derive(Default)]
struct ConnectionEras {
    id: Option<ConnectionId>,
    has_asked: bool,
    /// Whether the server has run `check_era.lua`, and has not replied NOSCRIPT since.
    has_script: bool,
    refuses_digests: bool,
    /// Whether the last `check_era.lua` ran, and could not write. A holder repeats it until it can.
    was_write_refused: bool,
    /// Whether a read was refused, and has then worked without the era record.
    refuses_reads: bool,
    /// The home slot, and its last `check_era.lua` reply.
    home: Option<(u16, Arc<EraReport>)>,
    eras: BTreeMap<u16, Era>,
    pending: HashMap<u16, PendingCheck>,
}

/// The [`ConnectionEras`] of each of a server's two connections.
#[derive(Default)]
pub(crate) struct EraCache(Mutex<[ConnectionEras; 2], { rank::SHARED_REQUEST }>);

impl EraCache {
    fn read<T>(
        &self,
        lane: Lane,
        connection: ConnectionId,
        read: impl FnOnce(&ConnectionEras) -> Option<T>,
    ) -> Option<T> {
        Some(&lock(&self.0)[lane as usize]).filter(|on| on.id == Some(connection)).and_then(read)
    }

    fn change<T>(
        &self,
        lane: Lane,
        connection: ConnectionId,
        change: impl FnOnce(&mut ConnectionEras) -> T,
    ) -> T {
        let mut lanes = lock(&self.0);
        let on = &mut lanes[lane as usize];
        let mut former = None;
        if on.id != Some(connection) {
            former = Some(std::mem::take(on));
            on.id = Some(connection);
        }
        let value = change(on);
        // The former connection's pending checks may still have wakers.
        drop(lanes);
        drop(former);
        value
    }

    pub(crate) fn get(&self, lane: Lane, connection: ConnectionId, slot: u16) -> Option<Era> {
        self.read(lane, connection, |on| on.eras.get(&slot).cloned())
    }

    /// The last reply of `check_era.lua` that describes the whole server.
    pub(crate) fn server_report(&self, lane: Lane, id: ConnectionId) -> Option<Arc<EraReport>> {
        self.home(lane, id).map(|(_, report)| report)
    }

    /// The slot from which that reply was read, and the reply.
    pub(crate) fn home(&self, lane: Lane, id: ConnectionId) -> Option<(u16, Arc<EraReport>)> {
        self.read(lane, id, |on| on.home.clone())
    }

    /// Whether `check_era.lua` has replied on this connection, for any slot.
    pub(crate) fn has_asked_on(&self, lane: Lane, connection: ConnectionId) -> bool {
        self.read(lane, connection, |on| Some(on.has_asked)) == Some(true)
    }

    /// Whether reads on this connection have to do without the era record.
    pub(crate) fn refuses_reads(&self, lane: Lane, connection: ConnectionId) -> bool {
        self.read(lane, connection, |on| Some(on.refuses_reads)) == Some(true)
    }

    pub(crate) fn on_refused_read(&self, lane: Lane, connection: ConnectionId) {
        self.change(lane, connection, |on| on.refuses_reads = true);
    }

    /// Whether EVALSHA of `check_era.lua` is expected to work.
    pub(crate) fn takes_digest(&self, lane: Lane, connection: ConnectionId) -> bool {
        self.read(lane, connection, |on| Some(on.has_script && !on.refuses_digests)) == Some(true)
    }

    /// Whether the next `check_era.lua` repeats one that the server has just run.
    pub(crate) fn repeats_check(&self, lane: Lane, connection: ConnectionId) -> bool {
        let repeats = |on: &ConnectionEras| Some(on.was_write_refused && !on.refuses_digests);
        self.read(lane, connection, repeats) == Some(true)
    }

    /// Whether the failover pause of `slot` is known to be over, so that holders send no restore:
    /// this connection has read the state, and neither connection knows of a pause.
    pub(crate) fn is_pause_over(
        &self,
        lane: Lane,
        connection: ConnectionId,
        slot: u16,
        now: Instant,
    ) -> bool {
        let lanes = lock(&self.0);
        let own = &lanes[lane as usize];
        let was_read = own.id == Some(connection) && own.eras.contains_key(&slot);
        let pauses =
            |on: &ConnectionEras| on.eras.get(&slot).is_some_and(|it| now < it.paused_until);
        was_read && !lanes.iter().any(pauses)
    }

    /// Returns the reply of the call in flight for `slot` if that `is_shared`, or else of `queue`.
    ///
    /// Both closures run under the mutex, or every holder would send a call of its own. They must
    /// wake no task.
    pub(super) fn share_or_queue(
        &self,
        lane: Lane,
        connection: ConnectionId,
        slot: u16,
        is_shared: impl FnOnce(&PendingCheck) -> bool,
        queue: impl FnOnce() -> Option<PendingCheck>,
    ) -> Option<Arc<SharedReply>> {
        // Declared here, so that it is dropped after unlocking.
        let mut replaced = None;
        self.change(lane, connection, |on| {
            if !on.pending.get(&slot).is_some_and(is_shared) {
                replaced = on.pending.insert(slot, queue()?);
            }
            on.pending.get(&slot).map(|check| check.reply.clone())
        })
    }

    /// Takes the `fault` of a call. Returns whether it has to be sent again by EVAL.
    pub(crate) fn on_fault(&self, lane: Lane, connection: ConnectionId, fault: &Fault) -> bool {
        let needs_source = fault.kind == FaultKind::NoScript || fault.refuses_digests();
        if needs_source {
            self.change(lane, connection, |on| {
                on.has_script = false;
                on.was_write_refused = false;
                on.refuses_digests = fault.refuses_digests();
            });
        } else if fault.is_write_stop() {
            self.change(lane, connection, |on| on.was_write_refused = true);
        }
        needs_source
    }

    /// Stores the outcome of a call.
    pub(super) fn insert(&self, lane: Lane, id: ConnectionId, slot: u16, role: SlotRole, era: Era) {
        debug_assert!(!era.is_refused || era.report.is_none());
        let ended = self.change(lane, id, |on| {
            on.has_asked = true;
            on.has_script = !era.is_refused;
            on.was_write_refused = false;
            on.refuses_reads &= era.is_refused;
            if let Some(report) = era.report.as_ref().filter(|it| !it.history.is_empty())
                && role == SlotRole::Home
            {
                on.home = Some((slot, report.clone()));
            }
            // Each request that has shared a call stores its outcome. The first may have sent the
            // next call, which the others must share too.
            let has_later = on.pending.get(&slot).is_some_and(|it| era.asked < it.reply.sent);
            on.eras.insert(slot, era);
            if has_later { None } else { on.pending.remove(&slot) }
        });
        drop(ended);
    }

    /// Records that `slot` is not paused, as a grant has proved. Keeps an earlier report.
    pub(crate) fn on_grant(&self, lane: Lane, connection: ConnectionId, slot: u16, now: Instant) {
        self.change(lane, connection, |on| {
            on.eras.entry(slot).or_insert(Era::unknown(now));
        });
    }

    /// Records that the home slot `slot` has moved to another node. Each lock then relies on the
    /// pause that its own slot stores.
    pub(crate) fn home_moved(&self, lane: Lane, connection: ConnectionId, slot: u16, now: Instant) {
        let ended = self.change(lane, connection, |on| {
            on.has_asked = true;
            on.eras.insert(slot, Era::unknown(now));
            on.pending.remove(&slot)
        });
        drop(ended);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::failover::{Lineage, PauseKind};

    fn report(left: Duration) -> EraReport {
        EraReport {
            history: "a1".to_owned(),
            left,
            first_keys_left: None,
            longest: Duration::from_secs(60),
            since: "1".to_owned(),
            kind: PauseKind::LostGrants,
            lineage: Lineage::default(),
        }
    }

    /// After a restart, each lease would otherwise upload `check_era.lua` again.
    #[test]
    fn outdated_reply_leaves_the_next_call_to_be_shared() {
        let cache = EraCache::default();
        let (lane, id) = (Lane::Background, ConnectionId(1));
        let (asked, now) = (Instant(1), Instant(2));
        let mut calls = 0;
        for _lease in 0..3 {
            cache.insert(lane, id, 0, SlotRole::Home, Era::new(None, asked, now));
            let queue = || {
                calls += 1;
                let reply = SharedReply::new(crate::engine::Reply::new().1, now);
                Some(PendingCheck { form: ScriptForm::Source, args: Vec::new(), reply })
            };
            cache.share_or_queue(lane, id, 0, |_| true, queue);
        }
        assert_eq!(calls, 1);
    }

    /// The background lane may just have sent a restore that would undo the release.
    #[test]
    fn pause_is_over_only_once_no_connection_says_otherwise() {
        let cache = EraCache::default();
        let (now, second) = (Instant(5_000_000_000), Duration::from_secs(1));
        let learn = |lane, id, left| {
            let era = Era::new(Some(report(left)), now, now);
            cache.insert(lane, ConnectionId(id), 0, SlotRole::Home, era);
        };
        let is_pause_over = |id, now| cache.is_pause_over(Lane::Callers, ConnectionId(id), 0, now);
        assert!(!is_pause_over(1, now), "nobody has asked");
        learn(Lane::Callers, 1, Duration::ZERO);
        assert!(is_pause_over(1, now));
        assert!(!is_pause_over(2, now), "another connection");
        learn(Lane::Background, 3, second);
        assert!(!is_pause_over(1, now), "the background knows better");
        assert!(is_pause_over(1, now + second));
    }
}
