//! The rule of `young.rs` for a driver that owns no connection, and so has no handshake.
//!
//! Its acquires run inside `if_old.lua`. That script grants only at a server that is old for the
//! request by any rule, or that the client names. Any other server answers with the facts of a
//! handshake, and a [`YoungWatch`] decides. Such a driver obeys no recorded pause, so it waits as a
//! request in a weaker dialect does.

use crate::engine::failover_state::protection::{Protection, ServerKind};
use crate::engine::failover_state::young::{
    self, RestartEvidence, YoungRequest, YoungStep, YoungWatch,
};
use crate::engine::server_facts::{Dataset, ServerFacts, Uptime};
use crate::protocol::failover::if_old::{Condition, Outcome, ServerName, Withheld};
use crate::protocol::failover::{self, STILL_UPTIME, STILL_UPTIME_COST};
use crate::protocol::{Fault, Request, Value};
use crate::sync::{Mutex, lock};
use crate::wait::SHORTEST_YOUTH;
use crate::{AfterRestart, DEFAULT_EXPIRY, Deployment, Instant, Settings};
use std::collections::VecDeque;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// How many server processes a client remembers. A cluster's client meets one for each shard.
const MOST_PROCESSES: usize = 64;

/// The server processes that have answered the acquires of one client.
pub struct KnownServers {
    address: String,
    is_local: bool,
    processes: Mutex<VecDeque<Arc<Process>>>,
    /// Whether an acquire has ever failed for want of a connection.
    was_down: AtomicBool,
}

struct Process {
    name: ServerName,
    /// What the client had seen before the first reply of this process.
    evidence: RestartEvidence,
    /// Without and with `after_restart=local`. Each is set when the script first withholds a lock.
    watches: [OnceLock<YoungWatch>; 2],
    /// Until this instant, requests name the process if their wait is over.
    named_until: AtomicU64,
    has_warned: AtomicBool,
}

impl KnownServers {
    /// `address` is for messages. `is_local`: whether the client's settings name only this host.
    pub fn new(address: String, is_local: bool) -> Self {
        Self { address, is_local, processes: Mutex::default(), was_down: AtomicBool::new(false) }
    }

    fn process(&self, name: &ServerName) -> Arc<Process> {
        let mut processes = lock(&self.processes);
        if let Some(known) = processes.iter().find(|it| it.name == *name) {
            return known.clone();
        }
        let evidence = if processes.iter().any(|it| it.name.port() == name.port()) {
            RestartEvidence::OtherProcess
        } else if self.was_down.load(Ordering::Relaxed) {
            RestartEvidence::Outage
        } else {
            RestartEvidence::None
        };
        let process = Arc::new(Process {
            name: name.clone(),
            evidence,
            watches: Default::default(),
            named_until: AtomicU64::new(0),
            has_warned: AtomicBool::new(false),
        });
        processes.truncate(MOST_PROCESSES - 1);
        processes.push_front(process.clone());
        process
    }

    fn named_at(&self, now: Instant) -> Vec<Arc<Process>> {
        let is_named = |it: &&Arc<Process>| now.0 < it.named_until.load(Ordering::Relaxed);
        lock(&self.processes).iter().filter(is_named).cloned().collect()
    }
}

/// Makes the acquires of one mutex wait at a young server.
#[derive(Clone)]
pub struct UptimeCheck {
    servers: Arc<KnownServers>,
    after_restart: AfterRestart,
}

impl fmt::Debug for UptimeCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("UptimeCheck").field(&self.after_restart).finish()
    }
}

/// What a reply of `if_old.lua` means for its request.
pub(crate) struct Judgement {
    /// `None` if the wait is over, so that the request has to be repeated.
    pub(crate) reply: Option<Result<Value, Fault>>,
    pub(crate) warning: Option<String>,
}

fn protection(after_restart: AfterRestart) -> Protection {
    let after_restart = Some(after_restart);
    let settings = Deployment { expiry: Some(DEFAULT_EXPIRY), after_restart, ..Default::default() };
    Protection::of(ServerKind::Standalone, settings)
}

fn young_request(request: &Request) -> YoungRequest<'static> {
    YoungRequest {
        lease: request.lease_length(),
        mutex_expiry: request.keys.mutex_expiry,
        pause: Duration::ZERO,
        era: None,
        needs_gate: false,
        has_fallen_back: true,
        can_read_era: false,
        has_looked: false,
    }
}

impl UptimeCheck {
    /// `None` if `after_restart` grants at once. `AlwaysPause` counts as `Pause`.
    pub fn new(servers: Arc<KnownServers>, after_restart: AfterRestart) -> Option<Self> {
        let after_restart = match after_restart {
            AfterRestart::GrantAtOnce => return None,
            AfterRestart::Local => AfterRestart::Local,
            AfterRestart::Pause | AfterRestart::AlwaysPause => AfterRestart::Pause,
        };
        Some(Self { servers, after_restart })
    }

    /// See [`Protection::pause_allowance`].
    pub(crate) fn pause_allowance(settings: &Settings) -> Duration {
        protection(AfterRestart::Pause).pause_allowance(settings)
    }

    fn watch_of<'a>(&self, process: &'a Process) -> &'a OnceLock<YoungWatch> {
        &process.watches[usize::from(self.after_restart == AfterRestart::Local)]
    }

    /// The servers that may grant `request`, if it is sent at `now`.
    pub(crate) fn condition(&self, request: &Request, now: Instant) -> Condition {
        let protection = protection(self.after_restart).of_mutex(request.keys.mutex_expiry);
        let is_old = |watch: &YoungWatch| watch.step(young_request(request), now).is_none();
        let named = self.servers.named_at(now);
        let passed = named.iter().filter(|it| self.watch_of(it).get().is_some_and(is_old));
        Condition::new(young::span(&protection, request.lease_length()), passed.map(|it| &it.name))
    }

    /// Takes the fault of an acquire. The driver's client does not say whether it has connected.
    pub(crate) fn on_fault(&self, fault: &Fault) {
        if fault.code.is_empty() {
            self.servers.was_down.store(true, Ordering::Relaxed);
        }
    }

    /// Takes the `reply` to a `request` that was sent at `sent`.
    pub(crate) fn judge(
        &self,
        request: &Request,
        reply: Value,
        sent: Instant,
        now: Instant,
    ) -> Judgement {
        let reply = match Outcome::parse(request, young::LOOK_INTERVAL, reply) {
            Ok(Outcome::Withheld(withheld)) => {
                return self.on_withheld(request, withheld, sent, now);
            }
            Ok(Outcome::Ran(server, reply)) => {
                if let Some(server) = server {
                    self.servers.process(&server);
                }
                Ok(reply)
            }
            Err(fault) => Err(fault),
        };
        Judgement { reply: Some(reply), warning: None }
    }

    fn on_withheld(
        &self,
        request: &Request,
        withheld: Withheld,
        sent: Instant,
        now: Instant,
    ) -> Judgement {
        let KnownServers { address, is_local, .. } = &*self.servers;
        let protection = protection(self.after_restart);
        let process = self.servers.process(&withheld.server);
        let watch = self.watch_of(&process).get_or_init(|| {
            let dataset = match process.evidence {
                // This is no new server of a test, so a call keeps its limit, as in a pause.
                RestartEvidence::OtherProcess => Dataset::MayHaveData,
                RestartEvidence::None | RestartEvidence::Outage => {
                    Dataset::of_young_server(&withheld.persistence)
                }
            };
            let facts = ServerFacts {
                read: now,
                uptime: Uptime::of_seconds(withheld.uptime_s),
                dataset,
                is_local: *is_local,
                ..ServerFacts::default()
            };
            let watch = YoungWatch::new(protection);
            watch.on_new_process(&facts, process.evidence);
            watch
        });
        // The server has read its uptime after the request was sent, but maybe long before `now`.
        let mut warning = None;
        if watch.step(young_request(request), sent) == Some(YoungStep::CheckUptime)
            && watch.on_uptime(Some(withheld.uptime_s))
        {
            warning = Some(format!("{address}: {STILL_UPTIME_COST}: {STILL_UPTIME}"));
        }
        let step = watch.step(young_request(request), sent);
        let Some(YoungStep::Withhold(left)) = step else {
            // After this time, only a server whose uptime is wrong still needs its name.
            let until = now + young::span(&protection, Duration::MAX);
            process.named_until.fetch_max(until.0, Ordering::Relaxed);
            return Judgement { reply: None, warning };
        };
        if let Some(answer) = withheld.answer {
            return Judgement { reply: Some(Ok(answer)), warning };
        }
        let left = left.saturating_sub(sent.until(now));
        let fault = match watch.is_due_to_clock(now) {
            true => failover::clock_fault_at(address, left).in_young_wait(),
            false => watch.fault_at(address, left),
        };
        if left > SHORTEST_YOUTH && !process.has_warned.swap(true, Ordering::Relaxed) {
            warning = Some(format!("failover pause: {fault}"));
        }
        Judgement { reply: Some(Err(fault)), warning }
    }
}
