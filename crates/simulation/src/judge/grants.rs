//! Checks the order and the fences of the server's grants.
//!
//! P8: every fence is greater than all earlier fences. P11: no live waiter is skipped.

use super::overdue::is_overdue;
use super::shares::{Holder, holders_of};
use super::{Judge, holder_of, is_holder, waiters};
use crate::plan::{Condition, FaultMix};
use crate::world::message::Call;
use crate::world::{RequestObserver, World};
use redismutex_core::protocol::{Command, Push, Request, Script, Share, Waiter, flight};
use redismutex_testkit::{Members, PublishedMessage, Reply};
use std::rc::Rc;
use std::sync::Arc;

/// The state of a lock before a request runs.
pub(crate) struct LockSnapshot {
    key: usize,
    /// The value of the lock key.
    holder: Option<Vec<u8>>,
    holders: Vec<Holder>,
    queue: Members,
    /// The polling waiters, and until when each counts as alive.
    seen: Members,
}

impl RequestObserver for Judge {
    type Snapshot = LockSnapshot;

    fn before(&mut self, world: &World, call: &Call) -> Option<LockSnapshot> {
        // The key of the processes that ignore the failover pause has neither order nor fences.
        let key = key_of(world, call).filter(|key| *key < world.plan.keys)?;
        let keys = world.keys[key].clone();
        let holder = holder_of(world, &keys);
        self.free_if_ended(world, key, holder.is_none());
        let machine = &world.server().machine;
        let (mut queue, seen) = (machine.members(keys.queue()), machine.members(keys.seen()));
        add_returning_share(world, call, &mut queue);
        self.longest_queue = self.longest_queue.max(queue.len() + 1);
        self.check_room(world, key);
        Some(LockSnapshot { key, holder, holders: holders_of(world, &keys), queue, seen })
    }

    fn after(
        &mut self,
        world: &World,
        call: &Call,
        before: LockSnapshot,
        reply: &Reply,
        published: &[PublishedMessage],
    ) {
        let key = before.key;
        if matches!(call, Call::Script { script: Script::LockOnly, .. }) && !reply.is_error() {
            self.is_unordered = true;
        }
        let request = match call {
            Call::Script { request, .. } => Some(request),
            _ => None,
        };
        self.check_fences(world, key, request, reply, published);
        match request.map(|it| &it.command) {
            Some(Command::Release { token, .. }) if *reply == Reply::Int(1) => {
                self.released_tokens.insert(token.as_bytes().to_vec());
            }
            Some(Command::StoreResult { token, .. }) if *reply == Reply::Int(2) => {
                self.released_tokens.insert(token.as_bytes().to_vec());
            }
            Some(Command::Acquire { token, .. }) => {
                self.note_late(world, token);
                self.check_pause(world, reply);
                // Two parts are the result of a single flight.
                let is_busy = reply.int().map_or(reply.parts().len() > 2, |reply| reply < 0);
                // Check this only if the server keeps its data, because a server in its failover
                // pause replies busy even to the holder.
                if is_busy && self.keeps_data && is_holder(world, &world.keys[key], token) {
                    let text = format!("{token} got a busy reply for key{key}, which it holds");
                    self.report(world, "P10 (no lost wake-up)", &text);
                }
                if let [_, _, ahead, _] = reply.parts() {
                    self.on_position(token, ahead.int().unwrap_or(-1));
                }
            }
            _ => {}
        }
        let keys = world.keys[key].clone();
        let holder = holder_of(world, &keys);
        let holders = holders_of(world, &keys);
        let is_new = |it: &&Holder| before.holders.iter().all(|old| old.token != it.token);
        for new in holders.iter().filter(is_new) {
            let queue: Vec<_> = waiters(world, &before.queue, &before.seen).collect();
            if before.holder.is_none() && !new.token.starts_with(b"~stand-in:") {
                let first = queue.iter().find(|(_, is_alive)| *is_alive);
                self.check_takeover_time(world, key, first.map(|(waiter, _)| &*waiter.token));
            }
            // A stand-in takes the place of its lost block, which was ahead of every waiter.
            if let Some(request) =
                request.filter(|it| !matches!(it.command, Command::Reclaim { .. }))
            {
                self.check_block_times(world, &queue, &new.token);
                self.check_order(world, key, &queue, &holders, &new.token, &request.command);
                self.check_newest(world, &before, &queue, &new.token, &request.command);
                self.granted_late(world, key, &new.token);
            }
        }
        if holder.is_some() || holder != before.holder {
            self.note_record(world, key, &keys);
        }
        self.check_records(world, key);
        // After the clock was set back, a newcomer gets the first position without being admitted.
        let has_admitted = world.plan.fault_mix != FaultMix::SetBack
            && admits_waiters(call, reply, published)
            && !request.is_some_and(|it| is_from_skipped_waiter(world, key, &it.command));
        self.note_room(world, key, &holders, has_admitted);
    }
}

impl Judge {
    /// Exempts `token` from the leftover checks if its request arrives after its process has
    /// stopped cleaning up, because nobody can undo that lease or queue entry.
    fn note_late(&mut self, world: &World, token: &Arc<str>) {
        if self.ended.get(token).is_some_and(|(.., until)| *until < world.now) {
            self.late.insert(token.clone());
        }
    }

    fn check_fences(
        &mut self,
        world: &World,
        key: usize,
        request: Option<&Request>,
        reply: &Reply,
        published: &[PublishedMessage],
    ) {
        let pushes = published.iter().filter_map(|it| Push::parse(&it.message));
        let mut fences: Vec<_> = pushes.filter(|it| !it.is_hint()).map(|it| it.fence.0).collect();
        self.tally.by_message += fences.len() as u64;
        if let Some(Command::Acquire { .. }) = request.map(|it| &it.command) {
            // A positive reply is a fence. A negative one means busy, and `try_from` drops it.
            if let Some(fence) = reply.int().and_then(|fence| u64::try_from(fence).ok()) {
                // A share's script admits waiters both before and after its caller.
                fences.insert(fences.partition_point(|pushed| *pushed < fence), fence);
            }
        }
        let has_clocks_apart =
            world.plan.has_clocks_apart || world.plan.lacks(Condition::SteadyClock);
        for fence in fences {
            let last = self.records[key].fence;
            if fence <= last && !has_clocks_apart {
                let text = format!("{fence} follows {last} on key{key}");
                self.report(world, "P8 (fences grow)", &text);
            }
            self.records[key].fence = fence;
        }
    }

    /// Checks that every waiter ahead of the new holder was dead, has just left, or holds a
    /// share too. Consecutive flights count as one waiter.
    fn check_order(
        &mut self,
        world: &World,
        key: usize,
        queue: &[(Waiter, bool)],
        holders: &[Holder],
        holder: &[u8],
        command: &Command,
    ) {
        // An adoption takes the lock directly from its holder, so the queue's order does not apply.
        let asks = matches!(command, Command::Acquire { token, .. } if token.as_bytes() == holder);
        let is_given = asks && matches!(command, Command::Acquire { giver: Some(_), .. });
        if self.is_unordered || is_given {
            return;
        }
        let leaving: Option<&Arc<str>> = match command {
            // A replica that missed the grant still has the holder's entry, which keeps its turn.
            Command::Release { token, .. } if token.as_bytes() != holder => Some(token),
            _ => None,
        };
        // A waiter whose block time a pause has lengthened may have an overdue entry and a new one.
        let entries = || queue.iter().filter(|(waiter, _)| waiter.token.as_bytes() == holder);
        let new = entries().find(|(_, is_alive)| *is_alive).or(entries().next());
        if let Some((waiter, false)) = new
            && !asks
        {
            let text = format!("{} got key{key} and is dead", waiter.token);
            self.report(world, "P11 (the dead are passed over)", &text);
        }
        let mut staying =
            queue.iter().filter(|(waiter, _)| leaving.is_none_or(|token| **token != *waiter.token));
        let is_flight = |waiter: &Waiter| flight::is_token(&waiter.token);
        let is_queued_flight = new.is_some_and(|(waiter, _)| is_flight(waiter));
        let ahead = staying.by_ref().take_while(|(waiter, _)| waiter.token.as_bytes() != holder);
        let mut ahead = ahead.filter(|(waiter, _)| !(is_queued_flight && is_flight(waiter)));
        let holds =
            |waiter: &Waiter| holders.iter().any(|it| *it.token == *waiter.token.as_bytes());
        if let Some((passed, _)) = ahead.find(|(waiter, is_alive)| *is_alive && !holds(waiter)) {
            let holder = String::from_utf8_lossy(holder);
            let text = format!("{holder} got key{key} before {}", passed.token);
            self.report(world, "P11 (first come, first served)", &text);
        }
    }

    /// Checks that a flight that got the lock had the newest caller at the head of the queue.
    fn check_newest(
        &mut self,
        world: &World,
        before: &LockSnapshot,
        queue: &[(Waiter, bool)],
        holder: &[u8],
        command: &Command,
    ) {
        let began_us = |waiter: &Waiter| {
            let score = |members: &Members| {
                let own = members.iter().find(|(_, it)| Waiter::parse(it).as_ref() == Some(waiter));
                own.map(|(score, _)| *score)
            };
            let reported_ms = waiter.channel.as_ref().and_then(|_| score(&before.seen));
            reported_ms.map(|it| it * 1000.0).or_else(|| score(&before.queue))
        };
        let has_left = |waiter: &Waiter| matches!(command, Command::Release { token, .. } if **token == *waiter.token);
        let live = queue.iter().filter(|(waiter, is_alive)| *is_alive && !has_left(waiter));
        let Some((new, _)) = live.clone().find(|(waiter, _)| waiter.token.as_bytes() == holder)
        else {
            return;
        };
        // A dead waiter for the plain lock also separates flights.
        let is_flight = |(waiter, _): &&(Waiter, bool)| flight::is_token(&waiter.token);
        let consecutive = queue
            .split(|it| !is_flight(&it))
            .find(|run| run.iter().any(|(waiter, _)| waiter == new));
        let mut rivals = live.filter(|it| consecutive.is_some_and(|run| run.contains(it)));
        // The scripts of shares serve the oldest flight.
        let is_of_share = match command {
            Command::Acquire { token, .. } | Command::Release { token, .. } => {
                Share::of_token(token).is_some()
            }
            _ => true,
        };
        if let Some((newer, _)) = rivals.find(|(waiter, _)| began_us(waiter) > began_us(new))
            && !self.is_unordered
            && !is_of_share
        {
            let text =
                format!("{} is newer than the flight that got key{}", newer.token, before.key);
            self.report(world, "P11 (the newest flight computes)", &text);
        }
    }
}

/// Puts a share that has lost its queue entry at the position of its ticket, which it may claim.
fn add_returning_share(world: &World, call: &Call, queue: &mut Members) {
    if let Call::Script { script: Script::AcquireShare(_), request, .. } = call
        && let Command::Acquire { entry: Some(entry), ticket: ticket @ 1.., .. } = &request.command
        && queue.iter().all(|(_, other)| **other != **entry)
    {
        let now_us = world.server().script_us(world.now);
        let is_overdue =
            Waiter::parse(entry).is_some_and(|it| is_overdue(world, &it, *ticket as f64));
        let score = if is_overdue { now_us } else { now_us.min(*ticket) } as f64;
        let rank = queue.partition_point(|(other, _)| *other < score);
        Rc::make_mut(queue).insert(rank, (score, (**entry).into()));
    }
}

/// Whether the request was a share's script that must leave no waiter that fits.
fn admits_waiters(call: &Call, reply: &Reply, published: &[PublishedMessage]) -> bool {
    let admits = match call {
        Call::Script { script: Script::AdoptShare(_), .. } => reply.int().is_some_and(|it| it > 0),
        Call::Script { script, .. } => matches!(
            script,
            Script::AcquireShare(_) | Script::RenewShare(_) | Script::ReleaseShare(_)
        ),
        _ => false,
    };
    // A script stops after 128 grants.
    admits && !reply.is_error() && published.len() < 128
}

fn key_of(world: &World, call: &Call) -> Option<usize> {
    let lock = match call {
        Call::Script { request, .. } => request.keys.lock.as_bytes(),
        Call::Command(argv) => argv.get(1)?,
        Call::CompareAndDelete { key, .. } => key,
    };
    world.keys.iter().position(|keys| keys.lock.as_bytes() == lock)
}

/// Whether `command` is a late acquire of a waiter that other requests would skip. The script takes
/// its own caller for alive, and so admits no waiter behind it.
fn is_from_skipped_waiter(world: &World, key: usize, command: &Command) -> bool {
    let Command::Acquire { token, .. } = command else { return false };
    let (keys, machine) = (&world.keys[key], &world.server().machine);
    let (queue, seen) = (machine.members(keys.queue()), machine.members(keys.seen()));
    super::waiters(world, &queue, &seen).any(|(it, is_alive)| !is_alive && *it.token == **token)
}
