//! The failover state of one server, and the events that change it.

use crate::Instant;
use crate::engine::connection::{Connection, Lane};
use crate::engine::failover_state::acknowledgements::WaitCommands;
use crate::engine::failover_state::cluster_outages::ClusterOutages;
use crate::engine::failover_state::confirmation::Confirmation;
use crate::engine::failover_state::era_cache::{Era, EraCache, PendingCheck, SlotRole};
use crate::engine::failover_state::lease_watch::LeaseWatch;
use crate::engine::failover_state::proof_state::ProofState;
use crate::engine::failover_state::protection::{
    GateUse, PromotionCheck, Protection, RecordScope, YoungRule,
};
use crate::engine::failover_state::restart::RestartWatch;
use crate::engine::failover_state::server_state::{ServerRun, ServerState, ServerWatch, Sighting};
use crate::engine::failover_state::young::YoungWatch;
use crate::engine::shared_reply::SharedReply;
use crate::protocol::failover::short_pause::SHORT_PAUSE;
use crate::protocol::failover::{EraCall, EraScope, ReplicaConfirmation, ScriptForm};
use crate::protocol::{Gate, LockKeys, Request, slot_of};
use crate::sync::{Mutex, lock};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// What a client knows of all servers behind one URL, of which only a cluster has several.
#[derive(Default)]
pub(crate) struct SharedKnowledge {
    /// The last replication id seen on any connection, by the slot of the era record.
    histories: Mutex<HashMap<u16, Arc<str>>>,
    outages: ClusterOutages,
    /// Whether any of the servers has served a request.
    has_served: AtomicBool,
}

/// All that a client keeps about the failovers and restarts of one server.
pub(crate) struct EraTracker {
    pub(crate) protection: Protection,
    pub(crate) cache: EraCache,
    pub(crate) server: ServerWatch,
    pub(crate) acknowledgements: WaitCommands,
    /// `None` unless the protection confirms the primary.
    pub(crate) confirmation: Option<Confirmation>,
    pub(crate) proof: ProofState,
    /// `None` unless the protection watches restarts.
    pub(crate) restart: Option<Arc<RestartWatch>>,
    pub(crate) leases: Arc<LeaseWatch>,
    pub(crate) young: YoungWatch,
    shared: Arc<SharedKnowledge>,
    /// Since when the client expects this node of a cluster: see [`ClusterOutages`].
    expected_since: Mutex<Instant>,
    has_warned: AtomicBool,
    has_warned_of_proxy: AtomicBool,
}

impl EraTracker {
    pub(crate) fn new(
        protection: Protection,
        shared: Arc<SharedKnowledge>,
        leases: Arc<LeaseWatch>,
        restart: Option<Arc<RestartWatch>>,
    ) -> Self {
        Self {
            protection,
            cache: EraCache::default(),
            server: ServerWatch::default(),
            acknowledgements: WaitCommands::default(),
            confirmation: protection.confirms_primary.then(Confirmation::default),
            proof: ProofState::default(),
            restart,
            leases,
            young: YoungWatch::default(),
            shared,
            expected_since: Mutex::new(Instant::NEVER),
            has_warned: AtomicBool::new(false),
            has_warned_of_proxy: AtomicBool::new(false),
        }
    }

    /// The slot whose era record has the failover pause of a lock.
    pub(crate) fn slot(&self, keys: &LockKeys) -> u16 {
        if self.protection.is_by_slot() { keys.slot() } else { slot_of(b"0") }
    }

    /// The scope of the era record outside a cluster.
    pub(crate) fn scope(&self) -> EraScope<'static> {
        match self.protection.record {
            RecordScope::Service => EraScope::Service,
            RecordScope::Server | RecordScope::Slot => EraScope::Server,
        }
    }

    /// Whether a lease on `connection` counts at `now` without a further check of the replicas.
    pub(crate) fn trusts(&self, lane: Lane, connection: &impl Connection, now: Instant) -> bool {
        let is_confirmed = |it: &Confirmation| it.holds(lane, connection, now);
        self.protection.replicas == 0 && self.confirmation.as_ref().is_none_or(is_confirmed)
    }

    /// Whether scripts have to check for a failover pause before they grant a lock.
    pub(crate) fn needs_gate(&self) -> bool {
        self.protection.gate == GateUse::Always || self.server.needs_gate()
    }

    /// The failover check of scripts that can read the era record.
    pub(crate) fn gate(&self) -> Gate {
        if !self.needs_gate() {
            Gate::Off
        } else if self.protection.is_by_slot() {
            Gate::Slot
        } else {
            Gate::Server
        }
    }

    /// Whether the next handshake has to look for a promotion.
    pub(crate) fn dates_promotion(&self) -> bool {
        match self.protection.promotion_check {
            PromotionCheck::FirstHandshake => !self.server.knows_run_id(),
            PromotionCheck::EachHandshake => true,
            PromotionCheck::Never => false,
        }
    }

    /// Whether the next handshake has to look for a server that has just loaded data.
    pub(crate) fn checks_load(&self) -> bool {
        let Protection { watches_restarts, grants_at_once, .. } = self.protection;
        watches_restarts && !grants_at_once && !self.server.knows_run_id()
    }

    fn run_of<'a>(&self, connection: &'a impl Connection) -> ServerRun<'a> {
        let facts = connection.facts();
        let is_single = self.protection.watches_restarts;
        let promotion = if is_single { facts.promoted_history } else { None };
        ServerRun { id: connection.server(), promotion, read: facts.read }
    }

    /// Whether a single server has restarted or failed back since `connection` was opened.
    pub(crate) fn is_former_run(&self, connection: &impl Connection) -> bool {
        self.protection.watches_restarts && self.server.is_former(self.run_of(connection))
    }

    /// Takes an attempt to connect that began at `begun`, and found no server.
    pub(crate) fn on_unreachable(&self, begun: Instant) {
        self.server.on_unreachable(begun);
        if self.protection.is_by_slot() {
            self.shared.outages.on_unreachable(begun);
        }
    }

    pub(crate) fn on_served(&self) {
        self.shared.has_served.store(true, Ordering::Relaxed);
    }

    /// Whether this server, or another node of its cluster, has served a request.
    pub(crate) fn has_any_served(&self) -> bool {
        self.shared.has_served.load(Ordering::Relaxed)
    }

    /// The start of the server's current outage.
    pub(crate) fn down_since(&self) -> Option<Instant> {
        self.server.down_since()
    }

    /// Notes that the client has expected this node of a cluster since `time`, if not for longer.
    pub(crate) fn expect_since(&self, time: Instant) {
        let mut expected = lock(&self.expected_since);
        *expected = time.min(*expected);
    }

    /// Takes a new connection. `is_connected`: an earlier connection is still open.
    pub(crate) fn on_handshake(
        &self,
        connection: &impl Connection,
        now: Instant,
        is_connected: bool,
    ) {
        let facts = connection.facts();
        let run = self.run_of(connection);
        if !self.server.knows_process(run.id) {
            self.young.on_new_process(&self.protection, &facts, self.server.knows_run_id());
        }
        let missed_disconnect = match &self.restart {
            Some(restart) if self.server.is_later(run) => {
                restart.on_restart(connection, is_connected)
            }
            _ => false,
        };
        // `always_pause` waits for longer than a yield would.
        let may_yield = self.checks_load() && self.protection.when_young.is_none();
        // A client that starts together with its new server finds it down too.
        let excuses_outage = may_yield
            && self.protection.has_short_pause
            && facts.has_just_started_empty
            && self.server.has_brief_outage(now);
        let yields = excuses_outage || (may_yield && connection.facts().has_just_loaded);
        let read = connection.last_reply();
        let age = facts.uptime.unwrap_or_default();
        let expected_since = *lock(&self.expected_since);
        let sighting = Sighting {
            run,
            facts,
            missed_disconnect,
            excuses_outage,
            shared_outage: self.shared.outages.since(expected_since),
            young_until: yields.then(|| read + SHORT_PAUSE.saturating_sub(age)),
        };
        let state = self.server.on_handshake(&sighting, now, self.protection.longest);
        if let (ServerState::Yielding { until }, Some(restart)) = (state, &self.restart)
            && yields
        {
            restart.on_yield(read..until);
        }
    }

    /// Whether the server's pause may be for its first start, which this client took for a restart.
    pub(crate) fn may_be_first_start(&self) -> bool {
        self.server.may_be_first_start()
    }

    /// Whether the ACL denies the era record of a single server. The scripts of all others read
    /// their record at once, and so notice that themselves.
    pub(crate) fn denies_record(&self) -> bool {
        self.server.denies_record() && self.protection.gate == GateUse::WhenSuspect
    }

    /// The server's youth, if the client has to wait for its end, or to look once more after it.
    pub(crate) fn awaited_youth(&self) -> Option<&YoungWatch> {
        let waits = self.protection.when_young == Some(YoungRule::ClientWaits);
        (waits && self.young.is_watching()).then_some(&self.young)
    }

    /// For how long this client withholds acquires, because the server is young and has no pause.
    pub(crate) fn young_wait(&self, now: Instant) -> Option<Duration> {
        self.awaited_youth()?.wait(now)
    }

    /// Whether the server counts as young because its uptime is negative.
    pub(crate) fn is_young_by_clock(&self, now: Instant) -> bool {
        self.young.is_due_to_clock(now)
    }

    /// Takes the era record of a young server, from a GET that was sent at `sent`.
    pub(crate) fn on_look(&self, sent: Instant, has_pause: bool, now: Instant) {
        if has_pause {
            self.server.on_recorded_pause();
        }
        self.young.on_look(sent, has_pause, now);
    }

    /// Whether a client that knows no replication id takes the server's start for a restart.
    pub(crate) fn presumes_restart(&self, now: Instant) -> bool {
        self.protection.when_young == Some(YoungRule::ServerPauses)
            && self.young.left(now).is_some()
    }

    /// Whether `check_era.lua` is told of a restart. `last_history` is the id that it is told.
    pub(crate) fn tells_of_restart(&self, last_history: Option<&str>, now: Instant) -> bool {
        matches!(self.server.state(), ServerState::Restarted { .. })
            || (last_history.is_none() && self.presumes_restart(now))
    }

    /// The pause to ask the server for. That of a young server replaces the client's wait, and so
    /// must be no shorter.
    pub(crate) fn pause_for(&self, request: &Request, now: Instant) -> Duration {
        match self.young.left(now) {
            Some(_) => self.protection.longest.length,
            None => self.protection.pause_for(request),
        }
    }

    /// How long an acquire has to wait, so that holders can reach a restarted server first.
    pub(crate) fn yields_for(&self, now: Instant) -> Option<Duration> {
        let restart = self.restart.as_ref()?;
        self.server.yields_for(now, |until| restart.on_yield_over(until))
    }

    /// Whether a `check_era.lua` that was sent at `sent` lacks writes that are to be reported.
    pub(crate) fn lacks_writes(&self, sent: Instant) -> bool {
        self.protection.watches_restarts && self.leases.outdates(sent)
    }

    /// Returns true only once, so that the warning of an unknown replication id is not repeated.
    pub(crate) fn should_warn(&self) -> bool {
        !self.has_warned.swap(true, Ordering::Relaxed)
    }

    /// As [`should_warn`](Self::should_warn), but leaves that warning to come: the command line
    /// hides only this one.
    pub(crate) fn should_warn_of_proxy(&self) -> bool {
        !self.has_warned.load(Ordering::Relaxed)
            && !self.has_warned_of_proxy.swap(true, Ordering::Relaxed)
    }

    /// Tells `check_era.lua` whether enough replicas follow the replication id `followed`.
    pub(crate) fn confirmed<'a>(&self, followed: Option<&'a str>) -> ReplicaConfirmation<'a> {
        match followed {
            _ if self.protection.replicas == 0 => ReplicaConfirmation::NotNeeded,
            None => ReplicaConfirmation::NotYet,
            Some(history) => ReplicaConfirmation::By(history),
        }
    }

    /// The last replication id seen for `slot`.
    pub(crate) fn last_history(&self, slot: u16) -> Option<Arc<str>> {
        lock(&self.shared.histories).get(&slot).cloned()
    }

    /// Sends `call` for `slot`, or shares the reply of an identical one in flight on this
    /// connection: after a failover every holder asks at once.
    pub(crate) fn ask(
        &self,
        lane: Lane,
        connection: &impl Connection,
        slot: u16,
        call: EraCall<'_>,
        form: ScriptForm,
        now: Instant,
    ) -> Option<Arc<SharedReply>> {
        let args = call.args();
        let is_shared = |pending: &PendingCheck| {
            pending.form == form
                && pending.args == args
                && !pending.reply.is_there()
                && !self.proof.outdates(pending.reply.sent)
                && !self.lacks_writes(pending.reply.sent)
        };
        // The client's writes are listed only here, because that takes time for each lease.
        let queue = || {
            let command = match &self.restart {
                Some(restart) => {
                    debug_assert!(matches!(call.scope, EraScope::Server));
                    let request = restart.request(&self.protection, &self.server, now);
                    EraCall { scope: EraScope::SingleServer(&request), ..call }.command(form)
                }
                None => call.command(form),
            };
            let reply = SharedReply::new(connection.queue(&[command]).pop()?, now);
            Some(PendingCheck { form, args: args.clone(), reply })
        };
        let reply = self.cache.share_or_queue(lane, connection.id(), slot, is_shared, queue);
        connection.send_queued();
        reply
    }

    /// Takes the outcome of `check_era.lua` for `slot`.
    pub(crate) fn learn(
        &self,
        lane: Lane,
        connection: &impl Connection,
        slot: u16,
        role: SlotRole,
        era: Era,
    ) {
        debug_assert!(role == SlotRole::Home || self.protection.is_by_slot());
        if let Some(report) = era.report.as_ref().filter(|it| !it.history.is_empty()) {
            lock(&self.shared.histories).insert(slot, report.history.as_str().into());
        }
        if era.lacks_history() {
            self.young.on_missing_history();
        }
        if let Some(restart) = &self.restart {
            restart.on_report(era.report.as_deref(), era.asked);
        }
        if role == SlotRole::Home {
            let run = self.protection.watches_restarts.then(|| self.run_of(connection));
            self.server.on_era(run, era.answered < era.settles_at);
        }
        self.cache.insert(lane, connection.id(), slot, role, era);
    }
}
