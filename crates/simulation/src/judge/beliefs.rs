//! Which guards are valid, and whether the server agrees.
//!
//! P1, P15: no two at once, and while a guard is valid, the server's record names it. P2: none is
//! handed out that has ended. P4: loss is told at the deadline. P9: `max_hold` ends every renewal.
//! P7: a release tells the truth.

use super::{Check, Guard, Judge, holder_of, one_way};
use crate::plan::Weather;
use crate::time::{MILLISECOND, Nanos, SECOND, nanos};
use crate::world::World;
use crate::world::server::Server;
use redismutex_core::machine::{LossReason, Outcome};
use std::time::Duration;

/// Much more than the timer takes.
const TOLD_WITHIN: Nanos = MILLISECOND;
/// After this many leases a holder has been renewed three times as often.
const RENEWED_OFTEN: Nanos = 2;

pub(super) struct Belief {
    begun: Nanos,
    /// Since when the lease has had its length.
    extended: Nanos,
    pub(super) process: usize,
    key: usize,
    guard: Guard,
    /// By when it has to end whatever renews it.
    hold_until: Nanos,
}

impl Judge {
    /// An acquisition returned a guard.
    pub(crate) fn believes(
        &mut self,
        world: &World,
        process: usize,
        key: usize,
        guard: Guard,
        max_hold: Option<Duration>,
    ) {
        let number = world.unique();
        // The clock of the process may be slow.
        let hold_until =
            max_hold.map_or(Nanos::MAX, |longest| world.now + nanos(longest) * 101 / 100 + 1);
        let belief = Belief {
            begun: world.now,
            extended: world.now,
            process,
            key,
            guard: guard.clone(),
            hold_until,
        };
        world.note(|_| {
            format!("p{process} holds key{key} as {}, fence {:?}", guard.token(), guard.fence())
        });
        self.beliefs.retain(|_, belief| belief.guard.is_held());
        let is_valid_now = is_valid(world, &belief);
        if guard.fence().is_some() && !is_valid_now {
            let text = format!("{} was handed out when it had ended", guard.token());
            self.accuse(world, "P2 (a lease counts from before its request)", &text);
        }
        let mut others = self.beliefs.values();
        if self.is_exclusive
            && is_valid_now
            && let Some(other) = others.find(|it| it.key == key && is_valid(world, it))
        {
            let text = format!(
                "p{} believes in {} and p{process} in {} on key{key}",
                other.process,
                other.guard.token(),
                guard.token()
            );
            self.accuse(world, Self::one_at_a_time(&world.plan), &text);
        }
        self.beliefs.insert(number, belief);
        self.compare(world, number, "begins to believe in it");
        self.audit_later(world, number, 1);
    }

    /// The holder of a lock gives its lease another length.
    pub(crate) fn extends(&mut self, world: &World, key: usize, token: &str, length: Duration) {
        self.tally.extensions += 1;
        self.wants_interval(world, key, length);
        let now = world.now;
        let mut beliefs = self.beliefs.values_mut();
        if let Some(belief) = beliefs.find(|it| **it.guard.token() == *token) {
            belief.extended = now;
        }
    }

    /// A guard is about to be given back: no server may have taken it away before.
    pub(crate) fn had(&mut self, world: &World, process: usize, guard: &Guard) {
        let mut beliefs = self.beliefs.values();
        if let Some(belief) = beliefs.find(|it| it.guard.token() == guard.token()) {
            self.allows_requests(world, belief.key, belief.begun);
        }
        if self.survives && guard.loss(world.clock(process)) == Some(LossReason::TakenAway) {
            let text = format!("{} was called lost within its lease", guard.token());
            self.accuse(world, "P16 (a living holder keeps its lock)", &text);
        }
    }

    /// Whether the server agrees with a belief.
    fn compare(&mut self, world: &World, number: u64, when: &str) {
        let Some(belief) = self.beliefs.get(&number).filter(|it| is_valid(world, it)) else {
            return;
        };
        if !self.remembers {
            return;
        }
        world.server().look(world.now);
        let holder = holder_of(world, &world.keys[belief.key]);
        if holder.as_deref() != Some(belief.guard.token().as_bytes()) {
            let shown = holder.map(|holder| String::from_utf8_lossy(&holder).into_owned());
            let Belief { process, guard, key, .. } = belief;
            let token = guard.token();
            let text = format!(
                "p{process} {when} as {token}, but the server's record of key{key} is {shown:?}"
            );
            self.accuse(world, "P1 (the server lets go first)", &text);
        }
    }

    /// Looks once more `before` the end of a lease.
    fn audit_later(&mut self, world: &World, number: u64, before: Nanos) {
        let Some(belief) = self.beliefs.get(&number) else { return };
        let end = world.processes[belief.process].clock.when(belief.guard.deadline());
        self.at(world, end.saturating_sub(before), Check::Audit { belief: number });
    }

    pub(crate) fn audit(&mut self, world: &World, number: u64) {
        let Some(belief) = self.beliefs.get(&number) else { return };
        if !belief.guard.is_held() {
            self.beliefs.remove(&number);
            return;
        }
        let process = &world.processes[belief.process];
        let end = process.clock.when(belief.guard.deadline());
        let able = end.max(process.paused_until) + TOLD_WITHIN;
        // A lock that is taken by plain commands has no timer.
        let has_timer = belief.guard.fence().is_some();
        if world.now.min(end) > belief.hold_until {
            let text = format!("{} is held for longer than max_hold", belief.guard.token());
            self.accuse(world, "P9 (no renewal after the end)", &text);
        } else if world.now < end {
            self.compare(world, number, "believes to the last");
            self.look_for_votes(world, number);
            let next = if end > world.now + 1 { end - 1 } else { able };
            self.at(world, next, Check::Audit { belief: number });
        } else if world.now < able {
            self.at(world, able, Check::Audit { belief: number });
        } else if has_timer
            && process.is_alive
            && belief.guard.loss(process.clock.shows(world.now)).is_none()
        {
            let text =
                format!("p{} was not told that {} is lost", belief.process, belief.guard.token());
            self.accuse(world, "P4 (loss is told in time)", &text);
        }
    }

    /// Every renewal brings the votes that were missing. Where nothing has gone wrong, one of many
    /// has reached each server while nobody else had its vote for a moment.
    fn look_for_votes(&mut self, world: &World, number: u64) {
        let Some(belief) = self.beliefs.get(&number).filter(|it| is_valid(world, it)) else {
            return;
        };
        let Some(expiry) = belief.guard.expiry().map(nanos) else { return };
        // A request that takes as long as the lease may come when the record has ended.
        let is_short = expiry < 2 * one_way(world);
        // The background may have to connect first.
        let in_time = |since| since + RENEWED_OFTEN * expiry + SECOND < world.now;
        if is_short
            || !in_time(belief.extended)
            || world.plan.late_turns > 0.0
            || world.tally.faults() > 0
            || world.plan.weather != Weather::Quorum
        {
            return;
        }
        let lock = world.keys[belief.key].lock.as_bytes();
        world.servers.iter().for_each(|server| server.look(world.now));
        let lacks_it = |server: &&Server| {
            in_time(server.cut_off_from.1) && server.machine.peek(lock).is_none()
        };
        if let Some(server) = world.servers.iter().find(lacks_it) {
            let text = format!(
                "{} never got the vote of server {}",
                belief.guard.token(),
                server.number + 1
            );
            self.accuse(world, "P14 (a majority decides)", &text);
        }
    }

    /// The server has done something to a key.
    pub(super) fn compare_all(&mut self, world: &World, key: usize) {
        let of_key = self.beliefs.iter().filter(|(_, belief)| belief.key == key);
        for number in of_key.map(|(number, _)| *number).collect::<Vec<_>>() {
            self.compare(world, number, "still believes");
        }
    }

    /// A release returned.
    pub(crate) fn released(
        &mut self,
        world: &World,
        process: usize,
        token: &str,
        in_lease: bool,
        outcome: &Outcome,
    ) {
        world.note(|_| format!("p{process} has released {token}: {outcome:?}"));
        let is_given_back = self.given_back.contains(token.as_bytes());

        match outcome {
            Outcome::Lost(_) if in_lease && self.survives => {
                let text = format!("{token} could not be released within its lease");
                self.accuse(world, "P16 (a living holder keeps its lock)", &text);
            }
            _ if !self.remembers => {}
            Outcome::Released if !is_given_back => {
                let text = format!("{token} is called released, and the server never took it back");
                self.accuse(world, "P7 (a release tells the truth)", &text);
            }
            Outcome::Lost(_) if in_lease => {
                let text = format!("{token} is called lost within its lease");
                self.accuse(world, "P7 (a release tells the truth)", &text);
            }
            _ => {}
        }
    }
}

fn is_valid(world: &World, belief: &Belief) -> bool {
    world.processes[belief.process].is_alive && belief.guard.is_valid(world.clock(belief.process))
}
