//! Reads and changes the failover pause of one primary, for `redismutex pause` and `doctor`.

use crate::deployment::DEFAULT_LONGEST_LEASE;
use crate::engine::connection::{Connection, Lane};
use crate::engine::env::Env;
use crate::engine::failover_checks::era_check::{FORMER_HOME_SLOTS, NO_REPLICATION_ID};
use crate::engine::failover_checks::preflight::HISTORY_FRESH_FOR;
use crate::engine::failover_state::eras::EraTracker;
use crate::engine::failover_state::protection::YoungRule;
use crate::engine::failover_state::standing::PrimaryState;
use crate::engine::failover_tasks::prover::prove;
use crate::engine::handshake::replies::{text, unless_refused};
use crate::engine::servers::Servers;
use crate::engine::timeout::within;
use crate::engine::transport::node::Node;
use crate::engine::transport::route::Route;
use crate::protocol::failover::operator::{Amendment, amend, get_record, send_source_once};
use crate::protocol::failover::promotion::SoleGranter;
use crate::protocol::failover::proof::ProvableFailover;
use crate::protocol::failover::reading::{
    CUT_KEPT_FOR, CutRecord, ListedReplicas, ReadingForm, ReplicaPoll,
};
use crate::protocol::failover::{
    CUT, ERA, EraCall, EraRecord, EraReport, EraScope, INFO_MAY_BE_WITHHELD, KnownHistory, LEASES,
    NeededReplicas, PauseCause, PauseLength, ReplicaConfirmation, ScriptForm, SingleServer,
    WaitReply, info_field,
};
use crate::protocol::plain::RawCommand;
use crate::protocol::{Fault, FaultKind, LockKeys, Value, era_of, slot_of};
use crate::{DEFAULT_EXPIRY, Instant};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How long clients may still copy a server's previous record into its slots, with a margin.
const STALE_REPORTS_FOR: Duration = HISTORY_FRESH_FOR.saturating_mul(2);
const PROOF_TIMEOUT: Duration = Duration::from_secs(5);
const WAIT_TIMEOUT: Duration = Duration::from_secs(1);
/// Small enough for a pipeline not to delay the requests of other clients noticeably.
const SLOTS_PER_PIPELINE: usize = 256;

/// One server that grants locks, as an operator sees it.
#[derive(Clone)]
pub struct Primary<E: Env> {
    node: Arc<Node<E>>,
    /// The slots that can have an era record. The first one's record describes the server.
    slots: Vec<u16>,
    declared: Duration,
}

/// The failover pause of one primary, as the next acquire would find it.
#[derive(Clone, Debug)]
pub struct PauseStatus {
    history: String,
    /// Whether `check_era.lua` would report a pause, even if clients have no reason to run it.
    pauses_if_checked: bool,
    /// The rest of the whole pause, after which the server grants every lock; zero without one.
    pub left: Duration,
    /// The rest of the pause for the keys whose family has no longer lease than 7 s. It is at most
    /// `left`, and less if keys open early.
    pub first_keys_left: Duration,
    /// Whether the only reason for `left` is that the server has just started. Only Sentinel and a
    /// cluster have a record of that. With `after_restart=always_pause` it `is_pending` there too,
    /// and the next acquire records an ordinary pause.
    pub is_young: bool,
    /// Whether no client has noticed the new replication id yet. The next acquire begins the pause.
    pub is_pending: bool,
    /// Whether the pause begins only when enough replicas follow the server.
    pub waits_for_replicas: bool,
    /// Whether the previous primary is known, so that a proof may end the pause.
    pub is_provable: bool,
    /// `None` without a pause, or if its cause is not recorded.
    pub cause: Option<PauseCause>,
    /// The stored length of a pause; `None` if the server has no era record.
    pub length: Option<Duration>,
    /// The client that set `length`; `None` if it is not recorded.
    pub setter: Option<String>,
    /// The `acknowledged_by` with which the last pause began, if it is lower than the operator's.
    pub begun_with: Option<u32>,
    /// The cluster slots that pause for longer than the server, with their time left.
    pub slots: BTreeMap<u16, Duration>,
}

impl PauseStatus {
    /// Whether the server or one of its slots refuses free locks.
    pub fn pauses(&self) -> bool {
        !self.left.is_zero() || !self.slots.is_empty()
    }
}

impl<E: Env> Primary<E> {
    /// The primary of each shard and each voter. `servers` must be connected. `longest_lease` is
    /// the setting of the operator's URL.
    pub fn all(servers: &Servers<E>, longest_lease: Option<Duration>) -> Vec<Self> {
        let of = |route, node| Self::of(servers, route, node, longest_lease);
        let voters = servers.voters().iter();
        voters.flat_map(|route| route.owners().into_iter().map(move |it| of(route, it))).collect()
    }

    /// Connects to the voter with this index, and returns the primary of each of its shards.
    ///
    /// # Errors
    /// The voter cannot be reached.
    pub async fn of_voter(
        servers: &Servers<E>,
        voter: usize,
        longest_lease: Option<Duration>,
    ) -> Result<Vec<Self>, Fault> {
        let route = &servers.voters()[voter];
        route.connect().await?;
        Ok(route
            .owners()
            .into_iter()
            .map(|it| Self::of(servers, route, it, longest_lease))
            .collect())
    }

    /// The server's connections.
    pub fn node(&self) -> &Arc<Node<E>> {
        &self.node
    }

    fn of(
        servers: &Servers<E>,
        route: &Route<E>,
        node: Arc<Node<E>>,
        longest_lease: Option<Duration>,
    ) -> Self {
        let slots = match route {
            Route::Server(_) => vec![slot_of(b"0")],
            Route::Cluster(cluster) => cluster.ranked_slots(&node).collect(),
        };
        let protection = node.eras().map(|eras| eras.protection);
        // A server that has restarted is young, so `always_pause` asks for the longest lease.
        let default = match protection {
            Some(it) if it.when_young == YoungRule::AlwaysPauses => DEFAULT_LONGEST_LEASE,
            _ if servers.is_quorum() => DEFAULT_LONGEST_LEASE,
            Some(it) if it.is_single => it.least_horizon,
            Some(_) => DEFAULT_LONGEST_LEASE,
            None => DEFAULT_EXPIRY,
        };
        Self { node, slots, declared: longest_lease.unwrap_or(default) }
    }

    /// For how long a free lock would be refused only because its server is young: see
    /// [`PauseStatus::is_young`]. Sends nothing to an older server.
    ///
    /// # Errors
    /// As [`status`](Self::status).
    pub async fn young_wait(
        servers: &Servers<E>,
        keys: &LockKeys,
    ) -> Result<Option<Duration>, Fault> {
        let [route] = servers.voters() else { return Ok(servers.young_wait(keys)) };
        let node = route.node(keys);
        if !node.eras().is_some_and(|eras| eras.presumes_restart(node.env().now())) {
            return Ok(servers.young_wait(keys));
        }
        let primary = Self::of(servers, route, node.clone(), None).with_home_slots();
        let status = primary.status().await?;
        Ok(status.is_young.then_some(status.left))
    }

    /// For how long a client with the operator's URL would wait at this server if no script could
    /// obey a pause. Only a handshake shows that, so call this after a command. Sends nothing.
    pub fn fallback_wait(&self) -> Option<Duration> {
        self.node.eras()?.young.left(self.node.env().now())
    }

    /// For each voter, the `run_id` of the server process that has the lock of `keys`, as the last
    /// handshake has shown it. `None` if that is unknown, or if the client skips pauses. Sends
    /// nothing.
    pub fn run_ids(servers: &Servers<E>, keys: &LockKeys) -> Vec<Option<Arc<str>>> {
        let run_id = |route: &Route<E>| {
            let node = route.node(keys);
            node.eras().filter(|eras| !eras.protection.grants_at_once)?.server.run_id()
        };
        servers.voters().iter().map(run_id).collect()
    }

    /// Keeps only the slots that describe the server, so that frequent reads of its
    /// [`status`](Self::status) cost little. They then miss the pauses of most single slots.
    #[must_use]
    pub fn with_home_slots(mut self) -> Self {
        self.slots.truncate(FORMER_HOME_SLOTS);
        self
    }

    /// The server's address without a password.
    pub fn address(&self) -> String {
        self.node.env().address()
    }

    /// Whether a replica may replace the server.
    pub fn fails_over(&self) -> bool {
        self.node.eras().is_some_and(|it| it.protection.fails_over)
    }

    /// Whether the server is a node of a cluster.
    pub fn is_in_cluster(&self) -> bool {
        self.node.eras().is_some_and(|it| it.protection.is_by_slot())
    }

    /// Whether the leases of the clients give the length of a pause, because the operator's URL
    /// names a single server and has no setting for it.
    pub fn pauses_for_leases(&self) -> bool {
        self.node.eras().is_some_and(|it| it.protection.pauses_for_leases())
    }

    /// The pause length that a client with the operator's URL and no expiry in code asks for.
    pub fn declared(&self) -> Duration {
        self.declared
    }

    /// Reads the pause, and changes nothing.
    ///
    /// # Errors
    /// The server does not answer, or refuses a command.
    pub async fn status(&self) -> Result<PauseStatus, Fault> {
        let stored = self.stored().await?;
        let length = stored.as_ref().map(|era| era.longest);
        let key = era_of(self.home()?);
        let call = |longest| self.call(&key, PauseLength { longest, client: "" }, self.scope());
        let young_length = self.length_when_young();
        let asked = length.or(young_length).unwrap_or(self.declared);
        let known = KnownHistory { id: "", has_restarted: self.has_longer_leases() };
        let if_old = self.report(EraCall { known, ..call(asked) }, ScriptForm::Preview).await?;
        let report = match young_length {
            Some(longest) => self.report(call(asked.max(longest)), ScriptForm::Preview).await?,
            None => if_old.clone(),
        };
        let stored = stored.filter(|era| era.history == report.history);
        let is_recorded = stored.is_some();
        let left = if is_recorded || self.is_checked() { report.left } else { Duration::ZERO };
        let pauses = !left.is_zero();
        let has_recorded_pause = stored.is_some_and(|era| era.kind.covers_lost_grants());
        let is_presumed =
            pauses && self.fails_over() && !has_recorded_pause && if_old.left.is_zero();
        let is_recorded_wait = pauses && report.is_young_wait();
        let young_wait = match self.node.eras() {
            Some(eras) if (!pauses || is_recorded_wait) && !has_recorded_pause => {
                eras.young.wait(self.node.env().now())
            }
            _ => None,
        };
        let lineage = &report.lineage;
        let setter =
            if_old.lineage.setter.filter(|(name, set)| !name.is_empty() && length == Some(*set));
        let left = left.max(young_wait.unwrap_or_default());
        let opens_early = report.first_keys_left.filter(|_| young_wait.is_none());
        Ok(PauseStatus {
            left,
            first_keys_left: opens_early.map_or(left, |first| first.min(left)),
            is_young: young_wait.is_some() || is_recorded_wait || is_presumed,
            is_pending: (pauses && !is_recorded) || is_presumed,
            pauses_if_checked: !report.left.is_zero(),
            waits_for_replicas: pauses && report.is_unconfirmed(),
            is_provable: pauses && self.provable_failover(&report)?.is_some(),
            cause: if pauses && !is_recorded_wait { lineage.cause } else { None },
            length,
            setter: setter.map(|(name, _)| name),
            begun_with: lineage.mark_of(&report.since).filter(|mark| *mark < self.replicas()),
            slots: self.pausing_slots(&report).await?,
            history: report.history,
        })
    }

    /// The error of a new client's acquire if locks are stopped, because this primary behind one
    /// address is cut off from its replicas. Changes nothing.
    ///
    /// # Errors
    /// The server does not answer.
    pub async fn stop(&self) -> Result<Option<Fault>, Fault> {
        let sent = self.node.env().now();
        let Some((_, replicas)) = self.without_live_replica().await? else { return Ok(None) };
        let mut state = PrimaryState::default();
        state.on_handshake(Some(replicas), sent);
        match unless_refused(self.ask(CutRecord::get()).await)? {
            Some(stored) => {
                let stored = stored.bytes().unwrap_or_default();
                let left = unless_refused(self.ask(CutRecord::time_left()).await)?;
                let left = left.and_then(|ms| ms.count()).map(Duration::from_millis);
                let record =
                    CutRecord::parse(stored, replicas.history, left.unwrap_or(CUT_KEPT_FOR));
                state.on_reading(ReplicaPoll { replicas, record }, sent, sent);
            }
            None => {
                state.on_refused(ReadingForm::Script, sent);
            }
        }
        Ok(state.stop(sent).map(|stop| stop.fault(FaultKind::NotSent, &self.address())))
    }

    /// Lets locks go on at a primary that is cut off, until a replica is live again. It does so
    /// even without a [`stop`](Self::stop), because running clients remember an evicted record.
    ///
    /// # Errors
    /// The server does not answer, or refuses the cut record.
    pub async fn end_stop(&self) -> Result<(), Fault> {
        self.write_end_of_stop(|command| command).await
    }

    /// As [`end_stop`](Self::end_stop), for the clients of another database.
    ///
    /// # Errors
    /// As there, or the server refuses this user that database.
    pub async fn end_stop_in(&self, database: u32) -> Result<(), Fault> {
        self.write_end_of_stop(|command| in_database(database, command)).await
    }

    async fn write_end_of_stop(
        &self,
        wrap: impl Fn(RawCommand) -> RawCommand,
    ) -> Result<(), Fault> {
        let Some((history, _)) = self.without_live_replica().await? else { return Ok(()) };
        let stored = unless_refused(self.ask(wrap(CutRecord::get())).await)?;
        let stored = stored.as_ref().and_then(Value::bytes).unwrap_or_default();
        self.ask(wrap(CutRecord::end(&history, stored))).await.map(drop)
    }

    /// The databases other than `own` that have a record of a pause, a stop or a lease, and those
    /// with keys that this user cannot look into. Changes nothing.
    ///
    /// # Errors
    /// The server does not answer, or refuses INFO.
    pub async fn other_databases(&self, own: u32) -> Result<Vec<u32>, Fault> {
        if self.is_in_cluster() {
            return Ok(Vec::new());
        }
        let info = text(&self.ask(vec![b"INFO".into(), b"keyspace".into()]).await?);
        let number = |line: &str| line.strip_prefix("db")?.split_once(':')?.0.parse().ok();
        let listed: Vec<u32> = info.unwrap_or_default().lines().filter_map(number).collect();
        let mut found = Vec::new();
        for database in listed.into_iter().filter(|database| *database != own) {
            let exists = |key: &[u8]| in_database(database, vec![b"EXISTS".into(), key.into()]);
            let replies = self.send(&[CUT, ERA, LEASES].map(exists)).await?;
            if !replies.iter().all(|reply| reply.as_ref().is_ok_and(|it| it.count() == Some(0))) {
                found.push(database);
            }
        }
        Ok(found)
    }

    /// The replication id and the listed replicas, if clients with the operator's URL watch this
    /// server's address, and it has had replicas of which none is live.
    async fn without_live_replica(&self) -> Result<Option<(String, ListedReplicas)>, Fault> {
        if self.node.eras().is_none_or(|eras| eras.address.is_none()) {
            return Ok(None);
        }
        let info = unless_refused(self.ask(ReadingForm::Info.command()).await)?;
        let info = info.as_ref().and_then(text).unwrap_or_default();
        let replicas = ListedReplicas::parse(&info).filter(|it| it.has_backlog && it.live == 0);
        Ok(info_field(&info, "master_replid:").map(str::to_owned).zip(replicas))
    }

    /// The pause that a client with the operator's URL asks for, if it finds the server young. Only
    /// a handshake shows that, so call this after a command.
    fn length_when_young(&self) -> Option<Duration> {
        let eras = self.node.eras()?;
        eras.always_pauses(self.node.env().now()).then_some(eras.protection.longest.length)
    }

    async fn pausing_slots(&self, server: &EraReport) -> Result<BTreeMap<u16, Duration>, Fault> {
        let scope = EraScope::Slot(server);
        let command = |slot| {
            self.call(&era_of(slot), server.longest.into(), scope).command(ScriptForm::Preview)
        };
        let replies = self.for_slots(&self.recorded_slots().await?, command).await?;
        let left = |(slot, reply): (u16, Value)| {
            let report = EraReport::parse(&reply)?;
            let is_own = report.since != server.since || report.longest != server.longest;
            (is_own && report.left > server.left).then_some((slot, report.left))
        };
        Ok(replies.into_iter().filter_map(left).collect())
    }

    /// Does what a client does after a failover: records the replication id, and seeks the proof
    /// that no write was lost. Does not raise the stored length.
    ///
    /// # Errors
    /// As [`status`](Self::status).
    pub async fn prove(&self) -> Result<(), Fault> {
        let longest = self.stored().await?.map_or(self.declared, |era| era.longest);
        if !self.is_checked() {
            return Ok(());
        }
        let report = self.check_era(longest).await?;
        if let Some(failover) = self.provable_failover(&report)? {
            prove(self.node.clone(), failover, self.after(PROOF_TIMEOUT)).await;
        }
        Ok(())
    }

    /// The failover in `report`, if a proof may end its pause. Behind one address none may: the
    /// proof brings back the previous pause without the time that it had for the address's move.
    fn provable_failover(&self, report: &EraReport) -> Result<Option<ProvableFailover>, Fault> {
        if !self.fails_over() {
            return Ok(None);
        }
        Ok(ProvableFailover::of(self.home()?, report))
    }

    /// Ends the pause of the server and of its slots, even if no client has noticed it yet.
    /// Returns false if the replication id has changed since `seen` was read.
    ///
    /// # Errors
    /// As [`status`](Self::status).
    pub async fn end_pause(&self, seen: &PauseStatus) -> Result<bool, Fault> {
        self.check_era(seen.length.unwrap_or(self.declared)).await?;
        let change = Amendment::EndPause;
        if !self.amend_home(seen, change).await? {
            return Ok(false);
        }
        self.amend_slots(&self.recorded_slots().await?, seen, change).await
    }

    /// Stores the length of future pauses. Returns false if a pause or a new replication id
    /// prevented that, for the server or for one of its slots.
    ///
    /// # Errors
    /// As [`status`](Self::status).
    pub async fn set_length(&self, seen: &PauseStatus, longest: Duration) -> Result<bool, Fault> {
        if seen.pauses() || seen.pauses_if_checked {
            return Ok(false);
        }
        let client = format!("{} pause --set-length", self.node.env().client_name());
        let change = Amendment::SetLength(PauseLength { longest, client: &client });
        // No record gets a greater length from `check_era.lua`, which could reopen a finished
        // pause.
        let lower = seen.length.unwrap_or(longest).min(longest);
        let before = self.check_era(lower).await?;
        // Clients copy a greater length from the server to its slots, so those get it first.
        if longest > before.longest && !self.set_slots(&before, lower, seen, change).await? {
            return Ok(false);
        }
        if !self.amend_home(seen, change).await? {
            return Ok(false);
        }
        self.set_slots(&self.check_era(lower).await?, lower, seen, change).await
    }

    /// Brings each slot's record up to date with `server`, and amends it.
    async fn set_slots(
        &self,
        server: &EraReport,
        longest: Duration,
        seen: &PauseStatus,
        change: Amendment<'_>,
    ) -> Result<bool, Fault> {
        let slots = self.recorded_slots().await?;
        let scope = EraScope::Slot(server);
        let command =
            |slot| self.call(&era_of(slot), longest.into(), scope).command(ScriptForm::Source);
        self.for_slots(&slots, command).await?;
        self.amend_slots(&slots, seen, change).await
    }

    async fn amend_home(&self, seen: &PauseStatus, change: Amendment<'_>) -> Result<bool, Fault> {
        let reply = self.ask(amend(self.home()?, true, &seen.history, change)).await?;
        if self.slots.len() > 1 {
            self.node.env().sleep_until(self.after(STALE_REPORTS_FOR)).await;
        }
        Ok(reply.count() == Some(1))
    }

    async fn amend_slots(
        &self,
        slots: &[u16],
        seen: &PauseStatus,
        change: Amendment<'_>,
    ) -> Result<bool, Fault> {
        let replies = self.for_slots(slots, |slot| amend(slot, false, &seen.history, change));
        Ok(replies.await?.iter().all(|(_, reply)| reply.count() == Some(1)))
    }

    /// Runs `check_era.lua` for the server, and confirms its replicas if the URL asks for that.
    async fn check_era(&self, longest: Duration) -> Result<EraReport, Fault> {
        let era = era_of(self.home()?);
        let client = self.node.env().client_name();
        let length = PauseLength { longest, client: &client };
        let replicas = NeededReplicas { count: self.replicas(), linked: Duration::ZERO };
        let call = EraCall { replicas, ..self.call(&era, length, self.scope()) };
        let report = self.report(call, ScriptForm::Source).await?;
        if !report.is_unconfirmed() {
            return Ok(report);
        }
        let mut replies = self.send(&WaitReply::ask(self.replicas(), WAIT_TIMEOUT)).await?;
        let (Some(info), Some(wait)) = (replies.pop(), replies.pop()) else { return Ok(report) };
        let followed = WaitReply::parse(wait, info)?;
        if followed.replicas < self.replicas().into() {
            return Ok(report);
        }
        let mut ages = None;
        if report.is_early()
            && let Ok([clients, info]) = <[_; 2]>::try_from(self.send(&SoleGranter::ask()).await?)
        {
            ages = SoleGranter::parse(clients, info, Duration::ZERO, self.replicas());
        }
        let history = followed.history.as_ref().unwrap_or(&report.history);
        let linked = SoleGranter::linked_under(ages.as_ref(), Some(history));
        let confirmed = ReplicaConfirmation::By(history);
        let call = EraCall { confirmed, replicas: NeededReplicas { linked, ..replicas }, ..call };
        self.report(call, ScriptForm::Source).await
    }

    /// Whether a new client checks this server for a pause. It checks a single server only if the
    /// handshake shows a restart or a pause, so call this after a command.
    fn is_checked(&self) -> bool {
        self.node.eras().is_some_and(EraTracker::needs_gate)
    }

    fn has_longer_leases(&self) -> bool {
        self.node.eras().is_some_and(|eras| eras.server.has_longer_leases())
    }

    fn replicas(&self) -> u32 {
        self.node.eras().map_or(0, |eras| eras.protection.replicas)
    }

    /// The call of a new client with the operator's URL, before it has counted any replicas.
    fn call<'a>(&self, key: &'a [u8], length: PauseLength<'a>, scope: EraScope<'a>) -> EraCall<'a> {
        let eras = self.node.eras();
        let confirmed = eras.map_or(ReplicaConfirmation::NotNeeded, |eras| eras.confirmed(None));
        let inherits = matches!(scope, EraScope::Slot(_));
        let is_young = eras.is_some_and(|eras| eras.presumes_restart(self.node.env().now()));
        let has_restarted = (is_young && !inherits) || self.has_longer_leases();
        let known = KnownHistory { id: "", has_restarted };
        let connection = self.node.current(Lane::Background);
        let opening = eras.zip(connection).map(|(eras, connection)| eras.key_opening(&*connection));
        let opening = opening.unwrap_or_default();
        EraCall { known, confirmed, opening, ..EraCall::new(key, length, scope) }
    }

    fn scope(&self) -> EraScope<'_> {
        match self.node.eras() {
            Some(eras) if eras.protection.is_by_slot() => {
                EraScope::Shard(&self.slots[..self.slots.len().min(FORMER_HOME_SLOTS)])
            }
            Some(eras) if eras.protection.is_single => {
                EraScope::SingleServer(SingleServer::default())
            }
            eras => eras.map_or(EraScope::Server, EraTracker::scope),
        }
    }

    fn home(&self) -> Result<u16, Fault> {
        let why = "the slots of this server are unknown: allow this user CLUSTER SLOTS";
        self.slots.first().copied().ok_or_else(|| Fault::new(FaultKind::Denied, why))
    }

    async fn stored(&self) -> Result<Option<EraRecord>, Fault> {
        Ok(self.ask(get_record(self.home()?)).await?.bytes().and_then(EraRecord::parse))
    }

    /// The slots that have an era record, except the one that describes the server.
    async fn recorded_slots(&self) -> Result<Vec<u16>, Fault> {
        let mut recorded = Vec::new();
        for slots in self.slots.get(1..).unwrap_or_default().chunks(SLOTS_PER_PIPELINE) {
            let commands: Vec<_> = slots.iter().copied().map(get_record).collect();
            for (slot, reply) in slots.iter().zip(self.send(&commands).await?) {
                match reply {
                    Ok(reply) => {
                        recorded.extend(reply.bytes().and_then(EraRecord::parse).map(|_| *slot));
                    }
                    // The slot is moving, and this server has no record of it.
                    Err(fault) if fault.is_ask() => {}
                    Err(fault) => return Err(fault),
                }
            }
        }
        Ok(recorded)
    }

    /// Runs the same script for each of `slots`.
    async fn for_slots(
        &self,
        slots: &[u16],
        command: impl Fn(u16) -> RawCommand,
    ) -> Result<Vec<(u16, Value)>, Fault> {
        let mut replies = Vec::new();
        for slots in slots.chunks(SLOTS_PER_PIPELINE) {
            let mut commands: Vec<_> = slots.iter().copied().map(&command).collect();
            send_source_once(&mut commands);
            for (slot, reply) in slots.iter().zip(self.send(&commands).await?) {
                replies.push((*slot, reply?));
            }
        }
        Ok(replies)
    }

    async fn report(&self, call: EraCall<'_>, form: ScriptForm) -> Result<EraReport, Fault> {
        let report = EraReport::parse(&self.ask(call.command(form)).await?);
        let remedy = "allow this user +info, or connect to the server without a proxy";
        let unknown = || {
            Fault::new(FaultKind::Denied, NO_REPLICATION_ID)
                .with_hint(remedy)
                .with_hint(INFO_MAY_BE_WITHHELD)
        };
        report.filter(|it| !it.history.is_empty()).ok_or_else(unknown)
    }

    async fn ask(&self, command: RawCommand) -> Result<Value, Fault> {
        self.send(&[command]).await?.pop().unwrap_or(Ok(Value::Nil))
    }

    async fn send(&self, commands: &[RawCommand]) -> Result<Vec<Result<Value, Fault>>, Fault> {
        let sent = self.node.env().now();
        let replies = self.in_time(async {
            let mut replies = Vec::new();
            for reply in self.node.connection(Lane::Background).await?.send(commands) {
                replies.push(reply.await.0);
            }
            Ok(replies)
        });
        replies.await.inspect_err(|_| {
            if let Some(connection) = self.node.current(Lane::Background) {
                self.node.suspect(&connection, sent, Duration::MAX);
            }
        })
    }

    async fn in_time<T>(&self, work: impl Future<Output = Result<T, Fault>>) -> Result<T, Fault> {
        let env = self.node.env();
        let answer = within(env, self.after(env.limits().reply_timeout), work).await;
        answer.unwrap_or_else(|| Err(Fault::unknown("no answer in time").timed_out()))
    }

    fn after(&self, time: Duration) -> Instant {
        self.node.env().now() + time
    }
}

/// Makes a `command` with one key run in `database`. A script's SELECT ends with the script, so the
/// connection stays in its own database.
fn in_database(database: u32, command: RawCommand) -> RawCommand {
    const SCRIPT: &[u8] = b"redis.call('SELECT', ARGV[1]) \
        return redis.call((table.unpack or unpack)(ARGV, 2))";
    let key = command[1].clone();
    let call = [b"EVAL".into(), SCRIPT.into(), b"1".into(), key, database.to_string().into()];
    call.into_iter().chain(command).collect()
}
