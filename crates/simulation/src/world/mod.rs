//! The world of one run: true time, what will happen, and everything that it happens to.

pub(crate) mod agenda;
pub(crate) mod client;
pub(crate) mod failover;
pub(crate) mod faults;
pub(crate) mod message;
pub(crate) mod network;
pub(crate) mod peers;
pub(crate) mod process;
pub(crate) mod replicas;
pub(crate) mod serve;
pub(crate) mod server;
pub(crate) mod slots;
pub(crate) mod trace;

use crate::plan::Plan;
use crate::tally::Tally;
use crate::time::Nanos;
use crate::world::agenda::Agenda;
use crate::world::message::{Call, Down, Up};
use crate::world::network::Wire;
use crate::world::process::Process;
use crate::world::server::Server;
use crate::world::trace::Trace;
use redismutex_core::engine::Lease;
use redismutex_core::protocol::LockKeys;
use redismutex_testkit::{Published, Reply, Rng};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::task::Waker;

/// What will happen.
pub(crate) enum Event {
    /// Bytes come to the server; `landed`: they have been there while it stood still.
    ToServer { wire: usize, up: Up, landed: bool },
    /// Bytes come to a process; `landed`: they have been there while it stood still.
    ToProcess { wire: usize, down: Down, landed: bool },
    /// An alarm of a process rings, unless it was taken back.
    Alarm { process: usize, alarm: u64 },
    /// A task gets its turn.
    Turn { task: u64 },
    /// A replica hears from the primary.
    Replicate { server: usize },
    /// A primary that stands still is about to go on.
    Resume { server: usize },
    /// The Sentinels make a replica the primary.
    Promote,
    /// A process hears from the Sentinels.
    News { process: usize },
    /// A former primary becomes a replica.
    Rejoin { server: usize },
    /// A replica that was cut off with the former primary follows the new one.
    Follow { server: usize },
    /// A connection has waited for replicas for as long as it wanted to.
    EndOfWait { wire: usize, since: Nanos },
    /// Something goes wrong.
    Fault,
    /// A process begins in the place of a dead one.
    Birth,
}

/// What an alarm is for.
pub(crate) enum Alarm {
    Wake(Waker),
    /// The deadline of a lease.
    Expire(Arc<Lease>),
}

/// Sees each request that the only primary runs.
pub(crate) trait Observer {
    type Snapshot;

    fn before(&mut self, world: &World, call: &Call) -> Option<Self::Snapshot>;

    fn after(
        &mut self,
        world: &World,
        call: &Call,
        before: Self::Snapshot,
        reply: &Reply,
        published: &[Published],
    );
}

pub(crate) struct World {
    pub(crate) now: Nanos,
    pub(crate) plan: Plan,
    pub(crate) rng: Rng,
    pub(crate) processes: Vec<Process>,
    pub(crate) wires: Vec<Wire>,
    pub(crate) servers: Vec<Server>,
    /// The one of them that grants locks; the others follow it. Where they vote: the one to which
    /// something happens.
    pub(crate) primary: usize,
    /// The last primary is not yet a replica.
    pub(crate) is_failing_over: bool,
    /// The slots that are not where they were at first, and their owners.
    pub(crate) moved_slots: BTreeMap<u16, usize>,
    /// The address may still lead to another one until then.
    pub(crate) misled_until: Nanos,
    /// Locks whose holders gave their owner tokens away, for others to take over.
    pub(crate) given: Vec<(usize, Arc<str>)>,
    pub(crate) keys: Vec<Arc<LockKeys>>,
    /// Counts the faults and promotions after which processes may reconnect at once.
    pub(crate) disruptions: u64,
    pub(crate) trace: RefCell<Trace>,
    pub(crate) tally: Tally,
    alarms: HashMap<u64, Alarm>,
    agenda: Agenda<Event>,
    last_number: Cell<u64>,
    /// The number of the event that happens now.
    current: u64,
}

impl World {
    pub(crate) fn new(plan: Plan, trace: Trace) -> Self {
        let mut rng = Rng::new(plan.seed ^ 0xd1ce);
        let servers = if plan.peers > 0 {
            (0..plan.peers).map(|number| Server::peer(number, &plan, &mut rng)).collect()
        } else {
            let first = Server::new(&plan, &mut rng);
            let replicas = 1..=plan.replicas;
            let replicas = replicas.map(|number| Server::replica_of(&first, number, &plan));
            let replicas: Vec<_> = replicas.collect();
            std::iter::once(first).chain(replicas).collect()
        };
        let named =
            |key| Arc::new(LockKeys::of(format!("key{key}").as_bytes()).expect("a valid key"));
        Self {
            now: 0,
            servers,
            primary: 0,
            is_failing_over: false,
            moved_slots: BTreeMap::new(),
            misled_until: 0,
            given: Vec::new(),
            rng,
            processes: Vec::new(),
            wires: Vec::new(),
            keys: (0..plan.keys).map(named).collect(),
            disruptions: 0,
            trace: trace.into(),
            tally: Tally::default(),
            alarms: HashMap::new(),
            agenda: Agenda::default(),
            last_number: Cell::new(0),
            current: 0,
            plan,
        }
    }

    /// A number that nothing else has.
    pub(crate) fn unique(&self) -> u64 {
        self.last_number.set(self.last_number.get() + 1);
        self.last_number.get()
    }

    pub(crate) fn at(&mut self, when: Nanos, event: Event) {
        let number = self.unique();
        self.agenda.add(when.max(self.now), number, event);
    }

    /// Puts off what happens now. The order stays.
    pub(crate) fn put_off(&mut self, until: Nanos, event: Event) {
        self.agenda.add(until.max(self.now), self.current, event);
    }

    /// Puts off what happens now where the process stands still. Returns whether it does.
    pub(crate) fn put_off_for(&mut self, process: usize, event: impl FnOnce() -> Event) -> bool {
        let it = &self.processes[process];
        let stands_still = it.is_alive && self.now < it.paused_until;
        if stands_still {
            self.put_off(it.paused_until, event());
        }
        stands_still
    }

    /// Advances to the next event, unless that is ordered after `limit`.
    pub(crate) fn next(&mut self, limit: Option<(Nanos, u64)>) -> Option<Event> {
        loop {
            self.agenda.peek().filter(|next| limit.is_none_or(|limit| *next < limit))?;
            let (when, number, event) = self.agenda.next()?;
            if let Event::Alarm { alarm, .. } = &event
                && !self.alarms.contains_key(alarm)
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

    /// Sets an alarm for when the clock of a process shows `when`.
    pub(crate) fn set_alarm(
        &mut self,
        process: usize,
        when: redismutex_core::Instant,
        what: Alarm,
    ) -> u64 {
        let alarm = self.unique();
        self.alarms.insert(alarm, what);
        if when != redismutex_core::Instant::NEVER {
            let when = self.processes[process].clock.when(when);
            self.at(when, Event::Alarm { process, alarm });
        }
        alarm
    }

    /// Whom an alarm wakes.
    pub(crate) fn alarm_mut(&mut self, alarm: u64) -> Option<&mut Alarm> {
        self.alarms.get_mut(&alarm)
    }

    pub(crate) fn take_alarm_back(&mut self, alarm: u64) {
        self.alarms.remove(&alarm);
    }

    /// An alarm rings.
    pub(crate) fn ring(&mut self, process: usize, alarm: u64) {
        if self.put_off_for(process, || Event::Alarm { process, alarm }) {
            return;
        }
        match self.alarms.remove(&alarm) {
            Some(Alarm::Wake(waker)) => waker.wake(),
            Some(Alarm::Expire(lease)) => self.expire(process, alarm, lease),
            None => {}
        }
    }

    fn expire(&mut self, process: usize, alarm: u64, lease: Arc<Lease>) {
        match lease.expire(self.clock(process)) {
            Err(deadline) => {
                self.alarms.insert(alarm, Alarm::Expire(lease));
                let when = self.processes[process].clock.when(deadline);
                self.at(when, Event::Alarm { process, alarm });
            }
            Ok(Some(reason)) => {
                self.tally.losses += 1;
                self.note(|_| format!("p{process} has lost {}: {reason:?}", lease.token));
            }
            Ok(None) => {}
        }
    }

    /// Whether new work and new faults begin.
    pub(crate) fn goes_on(&self) -> bool {
        self.now < self.plan.length
    }

    /// Writes a line into the trace, if there is one.
    pub(crate) fn note(&self, line: impl FnOnce(&Self) -> String) {
        if self.trace.borrow().is_on() {
            let text = line(self);
            self.trace.borrow_mut().line(self.now, &text);
        }
    }
}
