//! Scenes in which one process holds locks and serves a crowd, while its servers fall behind.
//!
//! A server takes a fixed time for each message, and its connections take turns. One process holds
//! 20 locks with the default settings. It also starts 25 calls a second, each for a free lock, and
//! cancels each after 0.8 s. Every scene runs on a single server, a cluster of three nodes and a
//! quorum of three, except that a silent node needs several.
//!
//! | scene | locks must return within |
//! |---|--:|
//! | A fast server stalls for 3 s, and calls are cancelled after exactly one second. | 1 s |
//! | A server that takes 10 ms for a message stalls for 3 s. | 9 s |
//! | A cluster whose nodes take 7 ms for a message stalls for 3 s. | 9 s |
//! | A cluster stalls for 3 s while its busiest node works at half of its capacity. | 9 s |
//! | The calls grow from half of the capacity to twice the capacity for 4 s. | 14 s |
//! | One node is silent for 10 s. No call may fail unless it needs that node. | 6 s |
//! | The capacity just suffices for the renewals, and then their connection dies unnoticed. | 1 s |
//! | The server takes 400 ms for a message. Releases must be given up although it keeps answering. | 1 s |
//!
//! The judge demands that every held lease survives. It excuses only the leases on a cluster's
//! silent node, those on a stalled cluster whose nodes take 10 ms or more for a message, and those
//! of the last scene, whose server cannot renew them. `judge/overload.rs` bounds the requests of a
//! call. One whose connection has closed may cost more, because its release is then repeated until
//! the lease is over.
//!
//! The stalled cluster shows a limit that `docs/reference/limits.md` states. The client has closed
//! the silent connection, and the new one shares the node with the backlog. After its handshake, a
//! renewal takes three round trips: the check of the node, the check of the slot, and the renewal
//! itself. Each waits behind the releases of cancelled calls. So the busiest node handles about 200
//! messages before the last renewal, and the leases have 2 s left. At 10 ms for a message, the
//! clocks and latencies decide whether that is enough. Holding back the repeated releases would
//! only move the limit to about 12 ms.

use super::{both, quiet_plan};
use crate::clients::crowd::Crowd;
use crate::clients::env::{SimEnv, pause};
use crate::clients::worker::Worker;
use crate::judge::Guard;
use crate::mutant::Mutant;
use crate::plan::{FaultMix, Plan};
use crate::run::{Outcome, Run, play_with};
use crate::time::{MILLISECOND, Nanos, ms, nanos};
use crate::world::World;
use crate::world::trace::Trace;
use redismutex_core::engine::{HeldLock, Lane};
use redismutex_core::{DEFAULT_EXPIRY, DEFAULT_REPLY_TIMEOUT, Settings};
use std::time::Duration;

/// Chooses the clocks and latencies. No scene may depend on it.
const SEED: u64 = 1;
const HELD_LOCKS: usize = 20;
const CALLS_PER_SECOND: u32 = 25;
/// The service time of a server that is far from its capacity.
const FAST: Nanos = MILLISECOND / 10;
/// The service time at which a stalled cluster renews its leases with time to spare.
const MODERATE: Nanos = 7 * MILLISECOND;
/// The service time at which the crowd takes half of the capacity.
const SLOW: Nanos = 10 * MILLISECOND;
/// The service time that just suffices for three renewals of each held lock in a lease.
const CRAWLING: Nanos = 110 * MILLISECOND;
/// The service time at which a server is hopelessly behind, but never silent for a second.
const TRICKLING: Nanos = 400 * MILLISECOND;
/// The node that falls silent. The engine files a quorum's requests under the first.
const SILENT_NODE: usize = 0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Topology {
    Single,
    Cluster,
    Quorum,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Overload {
    /// Fast servers stall. The callers cancel just as the engine asks for a new connection.
    StallAtDeadline,
    /// Slow servers stall.
    Stall,
    /// A cluster stalls whose nodes are fast enough to keep the leases.
    ModerateClusterStall,
    /// A cluster stalls whose busiest node is as loaded as the single server of `Stall`.
    LoadedClusterStall,
    /// The crowd grows to twice the capacity.
    Burst,
    /// One node is silent for longer than a lease.
    SilentNode,
    /// The renewals queue for two leases and this long. Then their connection dies unnoticed.
    DeathAfterBacklog(Duration),
    /// The connections answer, but never get to the requests of the cancelled calls.
    Trickle,
}

/// Plays each overload on each topology. Returns the name and the outcome of each scene.
pub fn play_overloads(mutant: Option<&'static Mutant>) -> Vec<(String, Outcome)> {
    use Overload::{
        Burst, DeathAfterBacklog, LoadedClusterStall, ModerateClusterStall, SilentNode, Stall,
        StallAtDeadline, Trickle,
    };
    // These cover one interval between renewals.
    let deaths = [0, 600, 1_200, 1_800].map(|it| DeathAfterBacklog(ms(it)));
    let mut played = Vec::new();
    for topology in [Topology::Single, Topology::Cluster, Topology::Quorum] {
        let silence = (topology != Topology::Single).then_some(SilentNode);
        let cluster_stalls =
            (topology == Topology::Cluster).then_some([ModerateClusterStall, LoadedClusterStall]);
        let overloads = [StallAtDeadline, Stall, Burst, Trickle].into_iter();
        for overload in
            overloads.chain(silence).chain(cluster_stalls.into_iter().flatten()).chain(deaths)
        {
            let name = format!("{topology:?}, {overload:?}");
            let scene = |workers, run| overloads_service(workers, run, topology, overload);
            played.push((name, play_with(Trace::default(), topology.plan(mutant), scene)));
        }
    }
    played
}

impl Topology {
    fn plan(self, mutant: Option<&'static Mutant>) -> Plan {
        let (fault_mix, peers) = match self {
            Self::Single => (FaultMix::Rough, 0),
            Self::Cluster => (FaultMix::Slots, 3),
            Self::Quorum => (FaultMix::Quorum, 3),
        };
        Plan {
            seed: SEED,
            peers,
            replicas: 0,
            keys: HELD_LOCKS,
            longest_expiry: DEFAULT_EXPIRY,
            ends_with_recovery: false,
            ..quiet_plan(fault_mix, mutant)
        }
    }

    /// The number of servers that get each request.
    fn voters(self) -> usize {
        if self == Self::Quorum { 3 } else { 1 }
    }
}

impl Overload {
    fn deadline(self) -> Duration {
        if self == Self::StallAtDeadline { ms(1_000) } else { ms(800) }
    }

    /// Whether "Many locks over a slow link" in `limits.md` says that held leases can be lost.
    fn may_cost_leases(self, topology: Topology) -> bool {
        match self {
            Self::Stall => topology == Topology::Cluster,
            Self::LoadedClusterStall | Self::Trickle => true,
            Self::StallAtDeadline
            | Self::ModerateClusterStall
            | Self::Burst
            | Self::SilentNode
            | Self::DeathAfterBacklog(_) => false,
        }
    }

    /// How long after its end a call may still fail.
    fn recovery_time(self) -> Duration {
        match self {
            Self::StallAtDeadline | Self::DeathAfterBacklog(_) | Self::Trickle => ms(1_000),
            // This is the bound of P17.
            Self::SilentNode => 2 * DEFAULT_REPLY_TIMEOUT,
            // The releases in doubt take the spare capacity for a lease.
            Self::Stall | Self::ModerateClusterStall | Self::LoadedClusterStall => {
                DEFAULT_EXPIRY + ms(2_000)
            }
            // The spare capacity needs 11 s for the acquires and releases of the burst alone.
            Self::Burst => ms(14_000),
        }
    }

    /// Returns when the cause of the overload is gone.
    async fn happens(self, crowd: &Crowd) {
        let service = &crowd.worker;
        let slow = service.with(|world| world.scaled_to_busiest(SLOW));
        match self {
            Self::StallAtDeadline => stalls(crowd, FAST).await,
            Self::Stall => stalls(crowd, SLOW).await,
            Self::ModerateClusterStall => stalls(crowd, MODERATE).await,
            Self::LoadedClusterStall => stalls(crowd, slow).await,
            Self::Burst => {
                service.with(|world| world.limit_rate(slow));
                crowd.arrives(4 * CALLS_PER_SECOND, ms(4_000)).await;
            }
            Self::SilentNode => {
                let time = DEFAULT_EXPIRY + ms(3_000);
                service.with(|world| {
                    world.limit_rate(slow);
                    world.cut_off(SILENT_NODE, service.env.process, world.now + nanos(time));
                });
                crowd.arrives(CALLS_PER_SECOND, time).await;
            }
            Self::DeathAfterBacklog(delay) => dies_after_backlog(service, delay).await,
            Self::Trickle => trickles(crowd).await,
        }
    }
}

async fn overloads_service(
    [first, second, service]: [Worker; 3],
    run: Run,
    topology: Topology,
    overload: Overload,
) {
    let env = &service.env;
    let mut held = Vec::new();
    for key in 0..HELD_LOCKS {
        held.push(holds(&service, key).await);
    }
    // The first renewals open their connection.
    pause(env, DEFAULT_EXPIRY / 2).await;

    let crowd = Crowd { run, worker: service.clone(), deadline: overload.deadline() };
    overload.happens(&crowd).await;
    let returns_by = service.with(|world| world.now) + nanos(overload.recovery_time());
    crowd.arrives(CALLS_PER_SECOND, overload.recovery_time() + ms(1_000)).await;
    // A lease that was renewed too late ends within this time, and so do the repeated releases.
    pause(env, DEFAULT_EXPIRY + ms(2_000)).await;

    env.judge(|judge, world| {
        let is_silent = |slot| {
            let is_sharded = topology == Topology::Cluster;
            overload == Overload::SilentNode && is_sharded && world.owner_of(slot) == SILENT_NODE
        };
        for (keys, held) in world.keys.iter().zip(&held) {
            if !overload.may_cost_leases(topology) && !is_silent(keys.slot()) {
                judge.check_survival(world, env.process, &Guard::Engine(held.lease().clone()));
            }
        }
        // A silent node may fail no call that does not need it.
        let is_spared = |slot| overload == Overload::SilentNode && !is_silent(slot);
        judge.check_crowd_grants(world, |slot| if is_spared(slot) { 0 } else { returns_by });
        judge.check_crowd_requests(world, topology.voters());
    });
    for held in held {
        service.releases(Some(held)).await;
    }
    both(first.finishes(None), second.finishes(None)).await;
    service.finishes(None).await;
}

/// Takes the lock of the key with this index, with the default settings.
async fn holds(service: &Worker, key: usize) -> HeldLock<SimEnv> {
    let held = service.waits_for(key, &format!("held{key}"), &Settings::default()).await;
    let held = held.expect("the lock is free, and nothing has gone wrong yet");
    service.env.begin_hold(key, Guard::Engine(held.lease().clone()), None);
    held
}

async fn stalls(crowd: &Crowd, service_time: Nanos) {
    let stall = ms(3_000);
    crowd.worker.with(|world| world.limit_rate(service_time));
    crowd.arrives(CALLS_PER_SECOND, ms(500)).await;
    crowd.worker.with(|world| {
        let until = world.now + nanos(stall);
        world.servers.iter_mut().for_each(|server| server.paused_until = until);
    });
    crowd.arrives(CALLS_PER_SECOND, stall).await;
}

/// Slow replies must not lengthen the timeouts so much that the next silence outlasts a lease.
async fn dies_after_backlog(service: &Worker, delay: Duration) {
    service.with(|world| world.limit_rate(world.scaled_to_busiest(CRAWLING)));
    pause(&service.env, 2 * DEFAULT_EXPIRY + delay).await;
    service.with(|world| {
        world.limit_rate(FAST);
        world.lose_background(service.env.process);
    });
}

/// Replies to other requests must not keep a release or a renewal waiting for ever.
async fn trickles(crowd: &Crowd) {
    let service = &crowd.worker;
    service.with(|world| world.limit_rate(TRICKLING));
    crowd.arrives(CALLS_PER_SECOND, ms(4_000)).await;
    pause(&service.env, 3 * DEFAULT_EXPIRY).await;
    service.env.judge(|judge, world| {
        let is_behind =
            world.servers.iter().flat_map(|it| &it.rate_limit).any(|it| it.has_backlog());
        assert!(is_behind, "the servers have caught up, so the scene shows nothing");
        let pending = world.processes[service.env.process].inbox.background.pending_releases();
        if pending > 0 {
            let text = format!("{pending} releases still wait, two leases after their own");
            judge.report(world, "P5 (every wait ends)", &text);
        }
    });
    service.with(|world| world.limit_rate(FAST));
}

impl World {
    /// The service time at which the busiest node has the load that a single server has at
    /// `service_time`. The nodes of a cluster share the keys.
    fn scaled_to_busiest(&self, service_time: Nanos) -> Nanos {
        if self.plan.fault_mix != FaultMix::Slots {
            return service_time;
        }
        let keys_at = |node| self.keys.iter().filter(|it| self.owner_of(it.slot()) == node).count();
        let most = (0..self.plan.peers).map(keys_at).max().expect("a cluster has nodes");
        service_time * self.keys.len() as u64 / most as u64
    }

    /// Drops all messages on the background connections of a process, and tells neither side.
    fn lose_background(&mut self, process: usize) {
        for wire in self.wires_of(process) {
            if self.wires[wire].client.lane == Lane::Background {
                self.lose_all(wire);
            }
        }
    }
}
