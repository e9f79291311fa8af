//! The history of a server: whether it may have forgotten grants, and when holders restore their
//! locks.

use crate::deployment::{self, DEFAULT_LONGEST_LEASE};
use crate::engine::failover::acknowledgements::Acknowledgements;
use crate::engine::shared_reply::SharedReply;
use crate::engine::sync::lock;
use crate::engine::{Connection, Lane, ServerFacts};
use crate::protocol::plain::RawCommand;
use crate::protocol::settling::{self, Confirmed, EraScope, Settling};
use crate::protocol::{Effect, LockKeys, Request, slot_of};
use crate::{ConnectionId, Deployment, Instant};
use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The era record is rewritten at this interval while the server is in use. It expires after 30
/// days, that of a cluster's slot after an hour; the scripts then ask for a new one.
const HISTORY_CHECK_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// An answer about the server's history is used for its slots for this long after it was read: the
/// server may lose its data while its connections stay open.
const HISTORY_FRESH_FOR: Duration = Duration::from_millis(100);

/// Servers report their uptime as the difference of two whole seconds.
const UPTIME_ERROR: Duration = Duration::from_secs(1);

/// Stands for the run before a restart that a client saw only as an outage.
const UNKNOWN_RUN: &str = "unknown";

/// The last history seen on any connection, by the slot of the era record. Shared by the servers of
/// a cluster.
pub(crate) type Histories = Arc<Mutex<HashMap<u16, Arc<str>>>>;

/// The histories of one server, as its connections know them.
pub(crate) struct Eras {
    longest: Duration,
    /// How many replicas must have a lease before it counts.
    pub(crate) replicas: u32,
    pub(crate) acknowledgements: Acknowledgements,
    kind: Kind,
    histories: Histories,
    /// After a restart: the server has not said yet that it has settled.
    may_settle: AtomicBool,
    /// A refused write would not reveal a demotion, so the scripts have to check the role.
    writes_as_replica: AtomicBool,
    /// The warning that the server's history is not known has been logged.
    has_warned: AtomicBool,
    known: Mutex<Known>,
}

/// How a server may come to have forgotten grants.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// A replica takes over, while connections may stand: the scripts look at each grant.
    Replaced,
    /// The same in a cluster, where slots move too: each has an era record of its own.
    Slots,
    /// Only by a restart, which ends all connections: nothing has to be looked at until that is
    /// seen.
    Restarted,
    /// The same, but it votes with others: the scripts look, also for those that came after the
    /// restart.
    Votes,
}

#[derive(Default)]
struct Known {
    /// The last run of the server, as far as it says so.
    run: Option<Arc<str>>,
    /// The run before, until the server has named its history. That is another one than any that
    /// the server can name now, and so as good as its history.
    run_before: Option<Arc<str>>,
    callers: OnConnection,
    background: OnConnection,
}

#[derive(Default)]
struct OnConnection {
    id: Option<ConnectionId>,
    has_asked: bool,
    /// What the server last said of itself, with the slot of that era record.
    of_server: Option<(u16, Arc<Settling>)>,
    eras: BTreeMap<u16, Era>,
    /// The questions on their way, by the slot of the era record, with their arguments.
    pending: HashMap<u16, (RawCommand, Arc<SharedReply>)>,
}

impl Known {
    fn lane(&self, lane: Lane) -> &OnConnection {
        match lane {
            Lane::Callers => &self.callers,
            Lane::Background => &self.background,
        }
    }

    fn on(&mut self, lane: Lane, connection: ConnectionId) -> &mut OnConnection {
        let on = match lane {
            Lane::Callers => &mut self.callers,
            Lane::Background => &mut self.background,
        };
        if on.id != Some(connection) {
            *on = OnConnection { id: Some(connection), ..OnConnection::default() };
        }
        on
    }
}

/// What the server said on one connection.
#[derive(Clone)]
pub(crate) struct Era {
    /// `None`: nothing, but it grants. The history is empty where this user may not ask for it.
    pub(crate) report: Option<Arc<Settling>>,
    /// This user may not even touch the era record.
    pub(crate) is_refused: bool,
    /// It did not settle then.
    was_open: bool,
    pub(crate) settles_until: Instant,
    asked: Instant,
    answered: Instant,
}

impl Era {
    /// The server has named no history. The scripts ask for one if they need it.
    fn unknown(now: Instant) -> Self {
        let (asked, answered, settles_until) = (now, now, now);
        Self { report: None, is_refused: false, was_open: true, settles_until, asked, answered }
    }

    /// Whether the server will name no history: it refuses INFO inside scripts, or the era record.
    pub(crate) fn lacks_history(&self) -> bool {
        self.is_refused || self.report.as_ref().is_some_and(|report| report.history.is_empty())
    }

    pub(crate) fn is_fresh(&self, now: Instant) -> bool {
        now < self.answered + HISTORY_FRESH_FOR
    }

    fn longest(&self) -> Duration {
        self.report.as_ref().map_or(Duration::MAX, |report| report.longest)
    }

    fn is_unconfirmed(&self) -> bool {
        self.report.as_ref().is_some_and(|report| report.is_unconfirmed())
    }
}

impl Eras {
    fn new(deployment: Deployment, kind: Kind, histories: Histories) -> Self {
        Self {
            longest: deployment.longest(),
            replicas: deployment.replicas(),
            acknowledgements: Acknowledgements::default(),
            kind,
            histories,
            may_settle: AtomicBool::new(false),
            writes_as_replica: AtomicBool::new(false),
            has_warned: AtomicBool::new(false),
            known: Mutex::default(),
        }
    }

    /// Those of a server that a replica may replace.
    pub(crate) fn of_primary(deployment: Deployment) -> Self {
        Self::new(deployment, Kind::Replaced, Histories::default())
    }

    /// Those of a server that nobody replaces.
    pub(crate) fn of_one(deployment: Deployment) -> Self {
        Self::new(deployment, Kind::Restarted, Histories::default())
    }

    /// Those of a server that nobody replaces, and that votes with others.
    pub(crate) fn of_voter(deployment: Deployment) -> Self {
        Self::new(deployment, Kind::Votes, Histories::default())
    }

    /// Those of one server of a cluster.
    pub(crate) fn of_slots(deployment: Deployment, histories: Histories) -> Self {
        Self::new(deployment, Kind::Slots, histories)
    }

    /// Whether each slot has an era record of its own.
    pub(crate) fn is_by_slot(&self) -> bool {
        self.kind == Kind::Slots
    }

    /// What the era record of the server itself is about.
    pub(crate) fn scope(&self) -> EraScope<'static> {
        if self.kind == Kind::Replaced { EraScope::Service } else { EraScope::Server }
    }

    /// Whether the server may have forgotten grants now.
    pub(crate) fn is_suspect(&self) -> bool {
        self.kind != Kind::Restarted
            || self.may_settle.load(Ordering::Relaxed)
            || self.writes_as_replica.load(Ordering::Relaxed)
    }

    /// A connection was opened, `outage` after an attempt to connect first failed. Call this before
    /// [`met`](Self::met).
    pub(crate) fn connected(&self, facts: ServerFacts, outage: Option<Duration>) {
        self.writes_as_replica.store(facts.writes_as_replica, Ordering::Relaxed);
        let young = outage.map(|outage| outage.min(self.longest.max(DEFAULT_LONGEST_LEASE)));
        let has_started =
            facts.uptime.zip(young).is_some_and(|(uptime, young)| uptime < young + UPTIME_ERROR);
        let mut known = lock(&self.known);
        // A client that knew an earlier run compares the runs instead.
        if known.run.is_none() && (has_started || facts.is_loading) {
            self.may_settle.store(true, Ordering::Relaxed);
            known.run_before = Some(UNKNOWN_RUN.into());
        }
    }

    /// Returns true once: the caller then warns that the server's history is not known.
    pub(crate) fn should_warn(&self) -> bool {
        !self.has_warned.swap(true, Ordering::Relaxed)
    }

    /// A connection was opened to this run of the server; `None`: it refuses INFO. `settles`: so it
    /// said.
    pub(crate) fn met(&self, run: Option<&str>, settles: bool) {
        let mut known = lock(&self.known);
        let before = run.and_then(|run| known.run.replace(run.into()));
        if before.is_none() && settles {
            // Others were here before the restart.
            self.may_settle.store(true, Ordering::Relaxed);
        }
        if let Some(before) = before.filter(|before| Some(&**before) != run) {
            self.may_settle.store(true, Ordering::Relaxed);
            known.run_before = Some(before);
        }
    }

    /// Whether a lease is no longer than the server would wait for after a failover. A restart is
    /// seen by everybody, and longer leases are announced then.
    ///
    /// # Errors
    /// A sentence that names the values and the remedy.
    pub(crate) fn check_expiry(&self, expiry: Duration) -> Result<(), String> {
        match self.kind {
            Kind::Restarted => Ok(()),
            Kind::Replaced | Kind::Slots | Kind::Votes => {
                deployment::check_expiry(expiry, self.longest)
            }
        }
    }

    /// The slot of the era record that counts for a lock.
    pub(crate) fn slot(&self, keys: &LockKeys) -> u16 {
        if self.is_by_slot() { keys.slot() } else { slot_of(b"0") }
    }

    /// What the server said on this connection.
    pub(crate) fn on(&self, lane: Lane, connection: ConnectionId, slot: u16) -> Option<Era> {
        let known = lock(&self.known);
        let on = known.lane(lane);
        on.eras.get(&slot).filter(|_| on.id == Some(connection)).cloned()
    }

    /// Whether the server has said on this connection that it does not settle any more, and on none
    /// that it does: holders do not show themselves then.
    pub(crate) fn has_settled(
        &self,
        lane: Lane,
        connection: ConnectionId,
        slot: u16,
        now: Instant,
    ) -> bool {
        let known = lock(&self.known);
        let on = known.lane(lane);
        let has_said = on.id == Some(connection) && on.eras.contains_key(&slot);
        let settles =
            |on: &OnConnection| on.eras.get(&slot).is_some_and(|it| now < it.settles_until);
        has_said && !settles(&known.callers) && !settles(&known.background)
    }

    /// Whether the server was asked for any history on this connection.
    pub(crate) fn has_asked_on(&self, lane: Lane, connection: ConnectionId) -> bool {
        let known = lock(&self.known);
        let on = known.lane(lane);
        on.id == Some(connection) && on.has_asked
    }

    /// The longest lease that the server has to wait for, if it includes the lease of this request.
    pub(crate) fn longest(&self, request: &Request) -> Duration {
        match request.lease() {
            None => self.longest,
            Some((_, expiry)) if self.kind == Kind::Restarted => {
                self.longest.max(deployment::announced(expiry))
            }
            Some((_, expiry)) => self.longest.max(expiry),
        }
    }

    /// Whether the server has to be asked before this request. A release need not wait for that,
    /// nor an acquire in one of a cluster's many slots: the scripts look themselves.
    pub(crate) fn should_ask(&self, era: Option<&Era>, request: &Request, now: Instant) -> bool {
        let is_unknown = match request.effect() {
            // What replicas acknowledge counts only with the history that the lock was granted in.
            // Nobody would wait for the end of an unusually long lease that is not announced.
            Effect::Takes => {
                !self.is_by_slot() || self.replicas > 0 || self.longest > DEFAULT_LONGEST_LEASE
            }
            Effect::Lengthens | Effect::Replaces => true,
            Effect::Releases | Effect::Records | Effect::Reads => return false,
        };
        era.map_or(is_unknown, |era| {
            let is_old = era.asked + HISTORY_CHECK_INTERVAL <= now;
            let is_over = self.kind == Kind::Restarted && !era.was_open && era.settles_until <= now;
            era.longest() < self.longest(request) || is_old || is_over || era.is_unconfirmed()
        })
    }

    /// Asks for a history. Where the same question is on its way over this connection, its reply
    /// serves both: after a failover every holder asks at once.
    pub(crate) fn ask(
        &self,
        lane: Lane,
        connection: &impl Connection,
        slot: u16,
        command: RawCommand,
        now: Instant,
    ) -> Option<Arc<SharedReply>> {
        let mut known = lock(&self.known);
        let pending = &mut known.on(lane, connection.id()).pending;
        // Without the script.
        let args = command.get(2..)?;
        if let Some((same, reply)) = pending.get(&slot)
            && same == args
            && !reply.is_there()
        {
            return Some(reply.clone());
        }
        let args = args.to_vec();
        let reply = SharedReply::new(connection.send(&[command]).pop()?, now);
        pending.insert(slot, (args, reply.clone()));
        Some(reply)
    }

    /// What to tell the server of its replicas. `followed`: the history that enough of them have.
    pub(crate) fn confirmed<'a>(&self, followed: Option<&'a str>) -> Confirmed<'a> {
        match followed {
            _ if self.replicas == 0 => Confirmed::NotNeeded,
            None => Confirmed::NotYet,
            Some(history) => Confirmed::By(history),
        }
    }

    /// The question for the history of a server that has no slot for an era record.
    pub(crate) fn settle_without_record(&self, request: &Request) -> RawCommand {
        let known = lock(&self.known).run_before.clone().unwrap_or_default();
        settling::settle(b"", self.longest(request), &known, self.confirmed(None), EraScope::Server)
    }

    /// The last history that was met; empty: none.
    pub(crate) fn last_history(&self, slot: u16) -> Arc<str> {
        let run_before = lock(&self.known).run_before.clone();
        run_before.or_else(|| lock(&self.histories).get(&slot).cloned()).unwrap_or_default()
    }

    /// What the server last said of itself on this connection, if another slot's era record spoke
    /// for it then.
    pub(crate) fn former_home(
        &self,
        lane: Lane,
        connection: ConnectionId,
        slot: u16,
    ) -> Option<Arc<Settling>> {
        let known = lock(&self.known);
        let on = Some(known.lane(lane)).filter(|on| on.id == Some(connection))?;
        let (_, report) = on.of_server.as_ref().filter(|(former, _)| *former != slot)?;
        Some(report.clone())
    }

    /// The server has said which history it is in; `None`: it refuses to. `is_home`: that was
    /// about itself, rather than one slot.
    pub(crate) fn learn(
        &self,
        lane: Lane,
        connection: ConnectionId,
        (slot, is_home): (u16, bool),
        asked: Instant,
        now: Instant,
        report: Option<Settling>,
    ) {
        if let Some(Settling { history, .. }) = &report
            && !history.is_empty()
        {
            lock(&self.histories).insert(slot, history.as_str().into());
        }
        // A holder that shows itself for a little too long does no harm.
        let left = report.as_ref().map_or(Duration::ZERO, |report| report.left);
        let (settles_until, was_open) = (now + left, left.is_zero());
        let is_refused = report.is_none();
        let report = report.map(Arc::new);
        let of_server = report.clone().filter(|report| is_home && !report.history.is_empty());
        let era = Era { report, is_refused, was_open, settles_until, asked, answered: now };
        // Somebody with a longer lease may have it settle for longer than it has said.
        self.may_settle.store(!was_open, Ordering::Relaxed);
        let mut known = lock(&self.known);
        if is_home {
            known.run_before = None;
        }
        let on = known.on(lane, connection);
        on.has_asked = true;
        on.of_server = of_server.map(|report| (slot, report)).or(on.of_server.take());
        on.pending.remove(&slot);
        on.eras.insert(slot, era);
    }

    /// The server has granted a lock though nobody asked it first, so it does not settle.
    pub(crate) fn on_grant(&self, lane: Lane, connection: ConnectionId, slot: u16, now: Instant) {
        lock(&self.known).on(lane, connection).eras.entry(slot).or_insert(Era::unknown(now));
    }

    /// The slot that spoke for the server has moved away: the slot of each lock speaks for itself.
    pub(crate) fn home_moved(&self, lane: Lane, connection: ConnectionId, slot: u16, now: Instant) {
        let mut known = lock(&self.known);
        let on = known.on(lane, connection);
        on.has_asked = true;
        on.pending.remove(&slot);
        on.eras.insert(slot, Era::unknown(now));
    }
}

#[cfg(test)]
#[path = "eras_tests.rs"]
mod tests;
