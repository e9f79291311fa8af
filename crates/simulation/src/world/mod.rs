//! The simulated environment: true time, the event queue, processes, connections and servers.

pub(crate) mod addresses;
pub(crate) mod client;
mod denials;
pub(crate) mod event_queue;
pub(crate) mod failover;
pub(crate) mod faults;
pub(crate) mod isolation;
pub(crate) mod losses;
pub(crate) mod message;
pub(crate) mod network;
pub(crate) mod peers;
pub(crate) mod planned;
pub(crate) mod process;
mod rate_limit;
mod released_scripts;
pub(crate) mod replicas;
pub(crate) mod restarts;
pub(crate) mod sentinels;
pub(crate) mod serve;
pub(crate) mod server;
pub(crate) mod slots;
pub(crate) mod splits;
pub(crate) mod time_in_charge;
pub(crate) mod trace;
pub(crate) mod transcript;
pub(crate) mod vanishing;

use crate::plan::{FaultMix, Plan};
use crate::tally::Tally;
use crate::time::Nanos;
use crate::world::addresses::DeadAddress;
use crate::world::event_queue::EventQueue;
use crate::world::isolation::Isolation;
use crate::world::message::{Call, Downstream, Upstream};
use crate::world::network::TcpConnection;
use crate::world::process::Process;
use crate::world::restarts::Restart;
use crate::world::sentinels::SentinelQuery;
use crate::world::server::Server;
use crate::world::splits::Split;
use crate::world::trace::Trace;
use redismutex_core::Instant;
use redismutex_core::engine::Lease;
use redismutex_core::protocol::LockKeys;
use redismutex_testkit::{PublishedMessage, Reply, Rng};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::task::Waker;

/// Something that is scheduled to happen at a point in virtual time.
pub(crate) enum Event {
    /// A message reaches a server. If `landed`, it is already buffered there and cannot be lost.
    ToServer { wire: usize, up: Upstream, landed: bool },
    /// A message reaches a process. If `landed`, it is already buffered there and cannot be lost.
    ToProcess { wire: usize, down: Downstream, landed: bool },
    /// A server handles the requests behind a WAIT that it has answered.
    Unblock { wire: usize },
    /// A server with a limited rate handles its next message.
    ServeNext { server: usize },
    /// A timer fires, unless it was cancelled.
    Timer { process: usize, timer: u64 },
    /// The executor polls a task.
    PollTask { task: u64 },
    /// A replica syncs with its primary.
    Replicate { server: usize },
    /// A paused former primary is about to resume.
    Resume { server: usize },
    /// The Sentinels make a replica the primary.
    Promote,
    /// A planned failover promotes a replica that has caught up.
    SwitchOver,
    /// A replica restarts with its data.
    RestartReplica { server: usize },
    /// A process receives the Sentinels' announcement of a new primary.
    Announcement { process: usize },
    /// The Sentinels' replies reach a process.
    SentinelsAnswer(SentinelQuery),
    /// A replica replaces a primary that a `Split` has isolated.
    Elect,
    /// A `Split` ends.
    Heal,
    /// A former primary becomes a replica.
    Rejoin { server: usize },
    /// A replica that was partitioned with the former primary follows the new primary.
    Follow { server: usize },
    /// A WAIT command times out.
    WaitTimeout { wire: usize, since: Nanos },
    /// A random fault is injected.
    Fault,
    /// A new process starts.
    Spawn,
    /// Nothing happens, but the time has come.
    Tick,
}

pub(crate) enum TimerAction {
    Wake(Waker),
    /// The deadline of a lease.
    Expire(Arc<Lease>),
}

/// Sees the world before and after each request on the primary. Runs with `Plan::peers` above 0 do
/// not call it.
pub(crate) trait RequestObserver {
    type Snapshot;

    fn before(&mut self, world: &World, call: &Call) -> Option<Self::Snapshot>;

    fn after(
        &mut self,
        world: &World,
        call: &Call,
        before: Self::Snapshot,
        reply: &Reply,
        published: &[PublishedMessage],
    );
}

/// The simulated processes, network and servers, and the events that are yet to happen.
pub(crate) struct World {
    pub(crate) now: Nanos,
    pub(crate) plan: Plan,
    pub(crate) rng: Rng,
    pub(crate) processes: Vec<Process>,
    pub(crate) wires: Vec<TcpConnection>,
    pub(crate) servers: Vec<Server>,
    /// The index of the primary. With several primaries, it is the one that the current fault hits.
    pub(crate) primary: usize,
    /// Whether a failover has begun and the former primary is not yet demoted.
    pub(crate) is_failing_over: bool,
    pub(crate) split: Option<Split>,
    pub(crate) isolation: Option<Isolation>,
    /// The end of the last `Isolation` that has cut off or could replace the primary.
    pub(crate) may_stop_until: Nanos,
    /// Until this time, no process can resolve the fixed address.
    pub(crate) look_ups_fail_until: Nanos,
    /// The time of the last promotion or restart.
    pub(crate) promoted_at: Nanos,
    /// The restarts of primaries that may have lost grants, oldest first.
    pub(crate) restarts: Vec<Restart>,
    /// Counts the promotions of a server to which a client behind an address is still connected.
    pub(crate) unnoticed_failbacks: u64,
    /// The end of the last pause during which a primary has freed its backlog.
    pub(crate) pause_without_backlog_until: Nanos,
    /// The starts of all pauses that a server has reported, by its own clock.
    pub(crate) pause_starts: HashSet<u64>,
    /// The owner tokens whose release a replica has answered without the failover check.
    pub(crate) released_at_replica: HashSet<Arc<str>>,
    /// The replication ids from which a server has been promoted.
    pub(crate) inherited_histories: HashSet<String>,
    /// The current owner of each slot that has moved.
    pub(crate) moved_slots: BTreeMap<u16, usize>,
    /// The addresses whose servers have gone for good.
    pub(crate) dead_addresses: BTreeMap<usize, DeadAddress>,
    /// Until this time, the fixed address may still lead to a replica.
    pub(crate) stale_address_until: Nanos,
    /// The keys and owner tokens of the locks that are offered for adoption.
    pub(crate) given: Vec<(usize, Arc<str>)>,
    pub(crate) keys: Vec<Arc<LockKeys>>,
    /// Counts the faults and promotions after which processes may reconnect at once.
    pub(crate) disruptions: u64,
    pub(crate) trace: RefCell<Trace>,
    pub(crate) tally: Tally,
    pub(crate) timers: HashMap<u64, TimerAction>,
    event_queue: EventQueue<Event>,
    last_number: Cell<u64>,
    last_token: Cell<u64>,
    /// The sequence number of the current event.
    current: u64,
}

impl World {
    pub(crate) fn new(plan: Plan, trace: Trace) -> Self {
        let mut rng = Rng::new(plan.seed ^ 0xd1ce);
        let servers = if plan.peers > 0 {
            // In a cluster, each primary has a server for its predecessor (see `fail_shard_over`).
            let count = plan.peers * if plan.fault_mix == FaultMix::Slots { 2 } else { 1 };
            (0..count).map(|number| Server::peer(number, &plan, &mut rng)).collect()
        } else {
            let first = Server::new(&plan, &mut rng);
            first.machine.change_replication(|it| it.has_backlog = plan.replicas > 0);
            let replicas = 1..=plan.replicas;
            let replicas = replicas.map(|number| Server::replica_of(&first, number, &plan));
            let replicas: Vec<_> = replicas.collect();
            std::iter::once(first).chain(replicas).collect()
        };
        let named =
            |key| Arc::new(LockKeys::of(plan.key_name(key).as_bytes()).expect("a valid key"));
        Self {
            now: 0,
            servers,
            primary: 0,
            is_failing_over: false,
            split: None,
            isolation: None,
            may_stop_until: 0,
            look_ups_fail_until: 0,
            promoted_at: 0,
            restarts: Vec::new(),
            unnoticed_failbacks: 0,
            pause_without_backlog_until: 0,
            pause_starts: HashSet::new(),
            released_at_replica: HashSet::new(),
            inherited_histories: HashSet::new(),
            moved_slots: BTreeMap::new(),
            dead_addresses: BTreeMap::new(),
            stale_address_until: 0,
            given: Vec::new(),
            rng,
            processes: Vec::new(),
            wires: Vec::new(),
            keys: (0..plan.all_keys()).map(named).collect(),
            disruptions: 0,
            trace: trace.into(),
            tally: Tally::default(),
            timers: HashMap::new(),
            event_queue: EventQueue::default(),
            last_number: Cell::new(0),
            last_token: Cell::new(0),
            current: 0,
            plan,
        }
    }

    /// Returns the next sequence number.
    pub(crate) fn unique(&self) -> u64 {
        self.last_number.set(self.last_number.get() + 1);
        self.last_number.get()
    }

    /// Returns a new owner token. A waiter's jitter comes from its token, so tokens are numbered
    /// apart from events: one more message must not change who wins a race.
    pub(crate) fn new_token(&self, prefix: &str) -> String {
        self.last_token.set(self.last_token.get() + 1);
        format!("{prefix}{}", self.last_token.get())
    }

    /// Returns a new replication id or `run_id`.
    pub(crate) fn new_id(&self) -> String {
        format!("{:040x}", self.unique())
    }

    pub(crate) fn schedule(&mut self, when: Nanos, event: Event) {
        let number = self.unique();
        self.event_queue.add(when.max(self.now), number, event);
    }

    /// Postpones the current event. It keeps its sequence number, so events stay in order.
    pub(crate) fn defer(&mut self, until: Nanos, event: Event) {
        self.event_queue.add(until.max(self.now), self.current, event);
    }

    /// Defers the current event if the process is paused, and returns whether it was deferred.
    pub(crate) fn defer_if_paused(
        &mut self,
        process: usize,
        event: impl FnOnce() -> Event,
    ) -> bool {
        let it = &self.processes[process];
        let is_paused = it.is_alive && self.now < it.paused_until;
        if is_paused {
            self.defer(it.paused_until, event());
        }
        is_paused
    }

    /// Advances the time to the next event and returns it. Returns `None` if no event comes before
    /// `limit`, which is a time and a sequence number.
    pub(crate) fn next(&mut self, limit: Option<(Nanos, u64)>) -> Option<Event> {
        loop {
            self.event_queue.peek().filter(|next| limit.is_none_or(|limit| *next < limit))?;
            let (when, number, event) = self.event_queue.next()?;
            if let Event::Timer { timer, .. } = &event
                && !self.timers.contains_key(timer)
            {
                continue;
            }
            self.advance(when, number);
            return Some(event);
        }
    }

    pub(crate) fn advance(&mut self, when: Nanos, number: u64) {
        (self.now, self.current) = (when, number);
        self.tally.events += 1;
        self.tally.simulated = when;
    }

    /// Sets a timer for `when` on the clock of a process.
    pub(crate) fn set_timer(&mut self, process: usize, when: Instant, action: TimerAction) -> u64 {
        let timer = self.unique();
        self.timers.insert(timer, action);
        if when != Instant::NEVER {
            let when = self.processes[process].clock.when(when);
            self.schedule(when, Event::Timer { process, timer });
        }
        timer
    }

    pub(crate) fn fire_timer(&mut self, process: usize, timer: u64) {
        if self.defer_if_paused(process, || Event::Timer { process, timer }) {
            return;
        }
        match self.timers.remove(&timer) {
            Some(TimerAction::Wake(waker)) => waker.wake(),
            Some(TimerAction::Expire(lease)) => self.expire(process, timer, lease),
            None => {}
        }
    }

    fn expire(&mut self, process: usize, timer: u64, lease: Arc<Lease>) {
        match lease.expire(self.clock(process)) {
            Err(deadline) => {
                self.timers.insert(timer, TimerAction::Expire(lease));
                let when = self.processes[process].clock.when(deadline);
                self.schedule(when, Event::Timer { process, timer });
            }
            Ok(Some(reason)) => {
                self.tally.losses += 1;
                self.note(|_| format!("p{process} has lost {}: {reason:?}", lease.token));
            }
            Ok(None) => {}
        }
    }

    /// Whether new work and new faults may still start.
    pub(crate) fn is_running(&self) -> bool {
        self.now < self.plan.length
    }

    /// Adds a line to the trace, if tracing is on.
    pub(crate) fn note(&self, line: impl FnOnce(&Self) -> String) {
        if self.trace.borrow().limit.is_some() {
            let text = line(self);
            self.trace.borrow_mut().line(self.now, &text);
        }
    }

    /// Adds to the transcript, if a scene has begun one.
    pub(crate) fn transcribe(&self, add: impl FnOnce(&mut transcript::Transcript)) {
        if let Some(transcript) = &mut self.trace.borrow_mut().transcript {
            add(transcript);
        }
    }
}
