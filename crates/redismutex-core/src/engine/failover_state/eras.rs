//! The failover state of one server, and the events that change it.

use crate::Instant;
use crate::engine::connection::{Connection, Lane};
use crate::engine::failover_state::acknowledgements::WaitCommands;
use crate::engine::failover_state::address_watch::AddressWatch;
use crate::engine::failover_state::confirmation::Confirmation;
use crate::engine::failover_state::declarations::{Declarations, Settlement};
use crate::engine::failover_state::era_cache::{Era, EraCache, PendingCheck, SlotRole};
use crate::engine::failover_state::lease_watch::LeaseWatch;
use crate::engine::failover_state::proof_state::ProofState;
use crate::engine::failover_state::protection::{
    GateUse, LocalHosts, PromotionCheck, Protection, RecordScope, YoungRule,
};
use crate::engine::failover_state::recent_checks::RecentChecks;
use crate::engine::failover_state::server_state::{ServerRun, ServerState, ServerWatch, Sighting};
use crate::engine::failover_state::wakefulness::Wakefulness;
use crate::engine::failover_state::young::{self, RestartEvidence, YoungWatch};
use crate::engine::server_facts::RecordState;
use crate::engine::shared_reply::SharedReply;
use crate::protocol::failover::declaration::UNDECLARED_LEASE;
use crate::protocol::failover::{EraCall, EraScope, KeyOpening, ReplicaConfirmation, ScriptForm};
use crate::protocol::{Effect, Gate, LockKeys, Request, slot_of};
use crate::sync::{Mutex, lock};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// What a client knows of all servers behind one URL, of which only a cluster has several.
#[derive(Default)]
pub(crate) struct SharedKnowledge {
    /// The last replication id seen on any connection, by the slot of the era record.
    histories: Mutex<HashMap<u16, Arc<str>>>,
    /// Whether any of the servers has served a request.
    has_served: AtomicBool,
    /// Whether an attempt to connect has ever found one of them down. A cluster's node may return
    /// at another address, and so with another tracker.
    was_down: AtomicBool,
}

/// All that a client keeps about the failovers and restarts of one server.
pub(crate) struct EraTracker {
    pub(crate) protection: Protection,
    pub(crate) cache: EraCache,
    pub(crate) server: ServerWatch,
    pub(crate) acknowledgements: WaitCommands,
    pub(crate) recent_checks: RecentChecks,
    pub(crate) declarations: Declarations,
    /// `None` unless the protection confirms the primary.
    pub(crate) confirmation: Option<Confirmation>,
    /// `None` unless the protection watches the address.
    pub(crate) address: Option<AddressWatch>,
    /// `None` unless the protection doubts a primary after a silence.
    pub(crate) wakefulness: Option<Wakefulness>,
    pub(crate) proof: ProofState,
    pub(crate) leases: Arc<LeaseWatch>,
    pub(crate) young: YoungWatch,
    shared: Arc<SharedKnowledge>,
    has_warned: AtomicBool,
    has_warned_of_proxy: AtomicBool,
}

impl EraTracker {
    pub(crate) fn new(
        protection: Protection,
        shared: Arc<SharedKnowledge>,
        leases: Arc<LeaseWatch>,
    ) -> Self {
        Self {
            protection,
            cache: EraCache::default(),
            server: ServerWatch::default(),
            acknowledgements: WaitCommands::default(),
            recent_checks: RecentChecks::default(),
            declarations: Declarations::default(),
            confirmation: protection.confirms_primary.then(Confirmation::default),
            address: protection.watches_address.then(AddressWatch::default),
            wakefulness: protection.doubts_silence.then(Wakefulness::default),
            proof: ProofState::default(),
            leases,
            young: YoungWatch::new(protection),
            shared,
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
        self.protection.replicas == 0
            && self.confirmation.as_ref().is_none_or(is_confirmed)
            && self.address.as_ref().is_none_or(|watch| watch.trusts(connection, now))
            && self.wakefulness.as_ref().is_none_or(|watch| watch.holds(now))
    }

    /// Whether a `lease` that is handed over on `connection` has its declaration at `now`. Sends
    /// nothing.
    pub(crate) fn is_declared(
        &self,
        connection: &impl Connection,
        (keys, lease): (&LockKeys, Duration),
        now: Instant,
    ) -> bool {
        let needed = self.protection.declaration_for(keys, lease);
        let Some(needed) = needed.filter(|_| lease > UNDECLARED_LEASE) else { return true };
        let serving = self.declarations.serving((Lane::Callers, connection.id()), needed, now);
        let cx = Context::from_waker(Waker::noop());
        serving.is_some_and(|it| {
            it.is_done()
                || matches!(
                    it.poll(self.known_replicas(connection), now, &cx),
                    Poll::Ready(Settlement::Settled)
                )
        })
    }

    /// How many replicas the Sentinels know of, or this client has lately seen behind one address.
    pub(crate) fn known_replicas(&self, connection: &impl Connection) -> u32 {
        let of_sentinels = self.confirmation.as_ref().map(|it| it.known_replicas(connection));
        let seen =
            |watch: &AddressWatch| watch.with_state(connection, |state| state.expected_replicas());
        of_sentinels.or_else(|| self.address.as_ref().and_then(seen)).unwrap_or(0)
    }

    /// Whether this client lets keys open early at the server of `connection`.
    pub(crate) fn key_opening(&self, connection: &impl Connection) -> KeyOpening {
        // Without Sentinels that answer, the replies of a replaced primary count without a limit.
        let is_unconfirmed =
            self.protection.confirms_primary && connection.sentinel_readings().is_none();
        if is_unconfirmed { KeyOpening::Never } else { self.protection.key_opening }
    }

    /// Whether the address has left the server of `connection`, but a lease still runs there. Its
    /// holder would restore it at the new primary, while a client with a cached address could take
    /// it at the former one.
    pub(crate) fn must_stay_at(&self, connection: &impl Connection, now: Instant) -> bool {
        let replaced_at = self.address.as_ref().and_then(|watch| watch.replaced_at(connection));
        // No holder relies on a reply for longer.
        let may_rely = replaced_at.is_some_and(|at| now < at + self.protection.longest.length);
        may_rely && self.leases.has_running(now)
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

    /// Whether the client relies on the pause of a single server that it has not seen yet.
    pub(crate) fn is_new_client(&self) -> bool {
        let Protection { is_single, grants_at_once, .. } = self.protection;
        is_single && !grants_at_once && !self.server.knows_run_id()
    }

    /// Below which uptime the next handshake has to ask whether the server has started empty.
    pub(crate) fn checks_load_for(&self) -> Duration {
        match self.protection.when_young {
            YoungRule::Waits(_) if !self.server.knows_run_id() => {
                young::span(&self.protection, Duration::MAX)
            }
            _ => Duration::ZERO,
        }
    }

    /// Whether a handshake with a young server has to look for declared leases. Only a single
    /// server can lack an era record beside them, and `after_restart=local` begins no pause.
    pub(crate) fn reads_declarations(&self) -> bool {
        let Protection { is_single, key_opening, when_young, .. } = self.protection;
        let waits_for_leases = when_young == YoungRule::Waits(LocalHosts::ThisHost);
        is_single && key_opening == KeyOpening::Early && waits_for_leases
    }

    fn run_of<'a>(&self, connection: &'a impl Connection) -> ServerRun<'a> {
        let facts = connection.facts();
        let promotion =
            if self.protection.is_single { facts.replication.promoted_history() } else { None };
        ServerRun { id: connection.server(), promotion, read: facts.read }
    }

    /// Whether a single server has restarted or failed back since `connection` was opened.
    pub(crate) fn is_former_run(&self, connection: &impl Connection) -> bool {
        self.protection.is_single && self.server.is_former(self.run_of(connection))
    }

    /// Takes an attempt to connect that began at `begun`, and found no server.
    pub(crate) fn on_unreachable(&self, begun: Instant) {
        self.server.on_unreachable(begun);
        self.shared.was_down.store(true, Ordering::Relaxed);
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

    /// Takes a new connection, whose attempt began at `dialled`. `is_connected`: an earlier
    /// connection is still open.
    pub(crate) fn on_handshake(
        &self,
        connection: &impl Connection,
        dialled: Instant,
        is_connected: bool,
    ) {
        if let Some(watch) = &self.address {
            watch.on_handshake(connection, dialled);
        }
        let facts = connection.facts();
        let run = self.run_of(connection);
        if !self.server.knows_process(run.id) {
            self.young.on_new_process(&facts, self.restart_evidence());
        }
        let last_close = if is_connected { facts.read } else { self.leases.last_close() };
        let has_longer_leases = match facts.record {
            RecordState::Declared { greatest } => greatest > self.protection.least_horizon,
            _ => false,
        };
        let sighting = Sighting { run, facts, last_close, has_longer_leases };
        self.server.on_handshake(&sighting, self.protection.longest);
    }

    fn restart_evidence(&self) -> RestartEvidence {
        if self.server.knows_run_id() {
            RestartEvidence::OtherProcess
        } else if self.shared.was_down.load(Ordering::Relaxed) {
            RestartEvidence::Outage
        } else {
            RestartEvidence::None
        }
    }

    /// Whether the ACL denies the era record of a single server. The scripts of all others read
    /// their record at once, and so notice that themselves.
    pub(crate) fn denies_record(&self) -> bool {
        self.server.denies_record() && self.protection.gate == GateUse::WhenSuspect
    }

    /// Takes a `request` that is about to be sent.
    pub(crate) fn on_request(&self, request: &Request, now: Instant) {
        if self.protection.is_single && request.effect() == Effect::Takes {
            let horizon = self.pause_for_lease(request);
            self.server.on_acquire(horizon, self.protection.longest, now);
        }
    }

    /// Takes the era record of a young server, from a GET that was sent at `sent`.
    pub(crate) fn on_look(&self, sent: Instant, has_pause: bool, now: Instant) {
        if has_pause {
            self.server.on_recorded_pause();
        }
        self.young.on_look(sent, has_pause.then_some(now));
    }

    /// Whether a client that knows no replication id takes the server's start for a restart.
    pub(crate) fn presumes_restart(&self, now: Instant) -> bool {
        self.protection.fails_over && self.always_pauses(now)
    }

    /// Whether the server is too young for `after_restart=always_pause`.
    pub(crate) fn always_pauses(&self, now: Instant) -> bool {
        self.protection.when_young == YoungRule::AlwaysPauses && self.young.left(now).is_some()
    }

    /// Whether `check_era.lua` is told of a restart. `last_history` is the id that it is told.
    pub(crate) fn tells_of_restart(&self, last_history: Option<&str>, now: Instant) -> bool {
        self.server.state() == ServerState::Restarted
            || (last_history.is_none() && self.presumes_restart(now))
    }

    /// The pause to ask the server for. That of a young server replaces the client's wait, and so
    /// must be no shorter.
    pub(crate) fn pause_for(&self, request: &Request, now: Instant) -> Duration {
        match self.always_pauses(now) {
            true => self.protection.longest.length,
            false => self.pause_for_lease(request),
        }
    }

    fn pause_for_lease(&self, request: &Request) -> Duration {
        self.protection.of_mutex(request.keys.mutex_expiry).pause_for(request.lease_length())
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
        };
        // The times that count from `now` are added only here, or no two calls would be equal.
        let queue = || {
            let mut call = call;
            if self.protection.is_single {
                call.scope = EraScope::SingleServer(self.server.single_server(now));
            }
            if !matches!(call.scope, EraScope::Slot(_)) {
                call.young_wait = self.young.wait_to_record(now);
            }
            let command = call.command(form);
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
        if role == SlotRole::Home {
            let run = self.protection.is_single.then(|| self.run_of(connection));
            self.server.on_era(run, &era);
            if self.protection.fails_over {
                self.young.on_look(era.asked, era.covers_lost_grants().then_some(era.asked));
            }
        }
        self.cache.insert(lane, connection.id(), slot, role, era);
    }
}
