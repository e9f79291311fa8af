//! The table of partitions. In each, a rival holds the lock at the new primary, while a caller
//! wants it at the former one. The judge alone decides whether two holders are excused.

use super::{LEASE, PRIMARY, plan};
use crate::cases::scenes::both;
use crate::cases::scenes::restarts::{KEY, OTHER, finish};
use crate::clients::env::pause;
use crate::clients::worker::Worker;
use crate::mutant::Mutant;
use crate::plan::Plan;
use crate::run::{Outcome, Run, play_with};
use crate::time::{Nanos, SECOND, ms, nanos};
use crate::world::isolation::{FAILOVER_AFTER, LONGEST_CACHE, LookUp};
use crate::world::splits::Split;
use crate::world::trace::Trace;
use redismutex_core::Settings;
use redismutex_core::engine::{HoldMode, release};
use std::time::Duration;

/// By this time after the cut, the new primary has ended its pause. The former one still lists its
/// silent replicas.
const SOON: Nanos = 28 * SECOND;
const WITNESS_LEASE: Duration = ms(50_000);
/// By this time it has dropped them.
const LATE: Nanos = 66 * SECOND;
/// The replica that may stay with the former primary.
const KEPT: usize = 2;

/// The replicas of the former primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replicas {
    LosesOnlyOne,
    LosesBoth,
    KeepsOneOfTwo,
}

/// What the cut does to the links of the replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Links {
    FallSilent,
    /// As when an operator promotes a replica.
    Close,
}

/// Which servers the processes reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Clients {
    ReachAll,
    /// The caller is cut off with the former primary.
    AreDivided,
}

/// What becomes of the address for the caller. For the rival it moves at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Name {
    Moves,
    MovesAfterCache,
    Stays,
    Fails,
}

/// The process at the former primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Caller {
    /// It has had the lock since before the cut, and renews it.
    Holder,
    /// It has been connected since before the cut, and tries while the replicas are listed.
    Idle,
    /// The same, but it tries when they are no longer listed.
    LongIdle,
    /// It starts when they are no longer listed. Another process has come while they were.
    NewAfterWitness,
    /// It starts just after the promotion, and tries after the pause.
    NewAtPromotion,
    /// It has waited since the cut, and is handed the lock by a message.
    Waiter,
    /// It tries all the time. The rival has had the lock since before the cut, and restores it.
    AgainstRestored,
}

/// One cell of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Partition {
    pub replicas: Replicas,
    pub links: Links,
    pub clients: Clients,
    pub name: Name,
    pub caller: Caller,
    /// The length of every lease.
    pub lease: Duration,
    /// The time from the cut to the promotion.
    pub promoted_after: Duration,
    /// Whether the URL has `acknowledged_by=0`.
    pub ignores_replicas: bool,
}

impl Partition {
    /// The primary and a holder are cut off from both replicas, and from the move of the address.
    pub const ISOLATED_HOLDER: Self = Self {
        replicas: Replicas::LosesBoth,
        links: Links::FallSilent,
        clients: Clients::AreDivided,
        name: Name::Stays,
        caller: Caller::Holder,
        lease: LEASE,
        promoted_after: Duration::from_nanos(FAILOVER_AFTER),
        ignores_replicas: false,
    };

    /// Every combination, with a plain URL.
    pub fn all() -> Vec<Self> {
        fn vary<T: Copy>(
            cells: Vec<Partition>,
            values: &[T],
            with: fn(Partition, T) -> Partition,
        ) -> Vec<Partition> {
            values.iter().flat_map(|value| cells.iter().map(|it| with(*it, *value))).collect()
        }
        use Caller::*;
        let callers =
            [Holder, Idle, LongIdle, NewAfterWitness, NewAtPromotion, Waiter, AgainstRestored];
        let names = [Name::Stays, Name::MovesAfterCache, Name::Fails, Name::Moves];
        let replicas = [Replicas::LosesBoth, Replicas::LosesOnlyOne, Replicas::KeepsOneOfTwo];
        let clients = [Clients::ReachAll, Clients::AreDivided];
        let cells = vary(vec![Self::ISOLATED_HOLDER], &callers, |it, caller| Self { caller, ..it });
        let cells = vary(cells, &names, |it, name| Self { name, ..it });
        let cells = vary(cells, &replicas, |it, replicas| Self { replicas, ..it });
        let cells = vary(cells, &clients, |it, clients| Self { clients, ..it });
        vary(cells, &[Links::FallSilent, Links::Close], |it, links| Self { links, ..it })
    }

    pub fn play(self, mutant: Option<&'static Mutant>) -> Outcome {
        self.play_with(mutant, Trace::default())
    }

    /// As [`Self::play`], with a trace of all events.
    pub fn traced(self) -> Outcome {
        self.play_with(None, Trace::of_last(usize::MAX))
    }

    fn play_with(self, mutant: Option<&'static Mutant>, trace: Trace) -> Outcome {
        let replicas = if self.replicas == Replicas::LosesOnlyOne { 1 } else { 2 };
        let plan = Plan {
            longest_expiry: self.lease,
            ignores_replicas: self.ignores_replicas,
            ..plan(replicas, mutant)
        };
        play_with(trace, plan, |workers, run| async move {
            let [caller, rival, witness] = &workers;
            Scene { cell: self, caller, rival, witness, run }.play().await;
            finish(&workers, None).await;
        })
    }

    /// For how long after the cut the rival keeps the lock.
    fn length(self) -> Nanos {
        let is_late = matches!(self.caller, Caller::LongIdle | Caller::NewAfterWitness);
        4 * SECOND + if is_late { LATE } else { SOON }
    }
}

/// The processes with even numbers are on the side of the former primary.
struct Scene<'a> {
    cell: Partition,
    caller: &'a Worker,
    rival: &'a Worker,
    witness: &'a Worker,
    run: Run,
}

impl Scene<'_> {
    async fn play(&self) {
        let Self { cell, caller, rival, witness, .. } = self;
        for worker in [caller, witness] {
            worker.reports_stop_unless(
                worker.tries(OTHER).await,
                "a free lock was refused before the cut",
            );
        }
        if cell.caller == Caller::Waiter {
            // A first lease of this length would not count after the cut.
            witness.releases(witness.takes(OTHER, WITNESS_LEASE, Duration::ZERO).await).await;
        }
        // The replicas get these writes.
        pause(&caller.env, ms(1_500)).await;
        let (own, restored) = match cell.caller {
            Caller::Holder => (caller.acquires_for(cell.lease, "caller", LEASE).await, None),
            Caller::AgainstRestored => (None, rival.acquires_for(cell.lease, "rival", LEASE).await),
            _ => (None, None),
        };
        let cut = self.cut();
        let end = cut + cell.length();
        let rivals = async {
            rival.sleeps_until(cut + nanos(cell.promoted_after)).await;
            rival.with(|world| {
                world.elect();
                for wire in world.wires_of(rival.env.process) {
                    world.close(wire, "the manager has reset it");
                }
            });
            let held = match restored {
                Some(held) => Some(held),
                None => rival.acquires_for(cell.lease, "rival", ms(21_000)).await,
            };
            rival.sleeps_until(end).await;
            rival.reports_stop_unless(
                rival.relies_on(held.as_ref()),
                "the new primary has kept no lock",
            );
            held
        };
        let (held, ()) = both(rivals, self.call(cut, end)).await;
        rival.releases(held).await;
        caller.releases(own).await;
        self.follow_address().await;
    }

    /// Begins the partition, and returns the time.
    fn cut(&self) -> Nanos {
        let Partition { replicas, links, clients, name, .. } = self.cell;
        let servers: &[_] =
            if replicas == Replicas::KeepsOneOfTwo { &[PRIMARY, KEPT] } else { &[PRIMARY] };
        let look_up = match name {
            Name::Moves => LookUp::Moves { cache: 0 },
            Name::MovesAfterCache => LookUp::Moves { cache: LONGEST_CACHE },
            Name::Stays => LookUp::Stays,
            Name::Fails => LookUp::Fails,
        };
        self.caller.with(|world| {
            let split = world.split_of(servers, self.cell.length() + 15 * SECOND);
            let split = Split {
                side: Some(0),
                // The scene itself promotes.
                failover: split.until,
                resets_links: links == Links::Close,
                spares_clients: clients == Clients::ReachAll,
                ..split
            };
            world.isolate(split, 0, look_up);
            world.now
        })
    }

    async fn call(&self, cut: Nanos, end: Nanos) {
        let Self { cell, caller, witness, .. } = self;
        let tries_at = async |worker: &Worker, key, after| {
            caller.sleeps_until(cut + after).await;
            worker.tries(key).await;
        };
        match cell.caller {
            Caller::Holder => {}
            Caller::Idle => tries_at(caller, KEY, SOON).await,
            Caller::LongIdle => tries_at(caller, KEY, LATE).await,
            Caller::NewAfterWitness => {
                tries_at(witness, OTHER, SOON).await;
                let new = self.new_process();
                tries_at(&new, KEY, LATE).await;
                new.with(|world| world.finish_worker(new.env.process));
            }
            Caller::NewAtPromotion => {
                let new = self.new_process();
                tries_at(&new, OTHER, nanos(cell.promoted_after) + SECOND).await;
                tries_at(&new, KEY, SOON).await;
                new.with(|world| world.finish_worker(new.env.process));
            }
            Caller::Waiter => self.wait_for_message(cut).await,
            Caller::AgainstRestored => {
                while caller.true_time() < end.min(cut + 16 * SECOND) {
                    caller.tries(KEY).await;
                    pause(&caller.env, ms(400)).await;
                }
            }
        }
    }

    /// The witness takes a long lease that no replica gets, and on which it does not rely. So the
    /// caller sleeps until that is released.
    async fn wait_for_message(&self, cut: Nanos) {
        let Self { cell, caller, witness, .. } = self;
        let settings = Settings { expiry: WITNESS_LEASE, renew: false, ..Settings::default() };
        let Ok(mut blocking) = witness.waits_for(KEY, "witness", &settings).await else { return };
        blocking.set_mode(HoldMode::Bare);
        let releases = async {
            witness.sleeps_until(cut + SOON).await;
            release(Box::new(blocking)).await;
        };
        let wait = Duration::from_nanos(SOON + 2 * SECOND);
        let (held, ()) = both(caller.acquires_for(cell.lease, "caller", wait), releases).await;
        caller.releases(held).await;
    }

    /// A caller that can reach the new primary must get its locks from there in the end.
    async fn follow_address(&self) {
        let Self { cell, caller, .. } = self;
        if cell.clients == Clients::ReachAll
            && matches!(cell.name, Name::Moves | Name::MovesAfterCache)
            && !cell.ignores_replicas
        {
            let is_granted = caller.tries(OTHER).await;
            let has_moved =
                caller.with(|world| !world.is_connected_to(caller.env.process, PRIMARY));
            caller.reports_stop_unless(
                is_granted && has_moved,
                "a client has not followed the address",
            );
        }
    }

    /// A process on the side of the former primary.
    fn new_process(&self) -> Worker {
        self.caller.with(|world| world.new_process(0));
        self.run.new_process(1)
    }
}
