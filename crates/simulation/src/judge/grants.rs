//! What the server does: to whom it gives a lock, in which order and with which fence.
//!
//! P8: every fence is greater than all before. P11: no waiter that lives is passed over.

use super::{Judge, holder_of, waiters};
use crate::plan::Condition;
use crate::world::message::Call;
use crate::world::{Observer, World};
use redismutex_core::protocol::{Command, Push, Request, Script, Waiter};
use redismutex_testkit::{Members, Published, Reply};
use std::sync::Arc;

/// How things stood before a request ran.
pub(crate) struct Before {
    key: usize,
    holder: Option<Vec<u8>>,
    /// Who waited.
    queue: Members,
    /// Those of them who polled, and until when they count as alive.
    seen: Members,
}

impl Observer for Judge {
    type Snapshot = Before;

    fn before(&mut self, world: &World, call: &Call) -> Option<Before> {
        let key = key_of(world, call)?;
        let keys = world.keys[key].clone();
        let holder = holder_of(world, &keys);
        self.free_if_ended(world, key, holder.is_none());
        let machine = &world.server().machine;
        let (queue, seen) = (machine.members(keys.queue()), machine.members(keys.seen()));
        self.longest_queue = self.longest_queue.max(queue.len() + 1);
        Some(Before { key, holder, queue, seen })
    }

    fn after(
        &mut self,
        world: &World,
        call: &Call,
        before: Before,
        reply: &Reply,
        published: &[Published],
    ) {
        let key = before.key;
        if matches!(call, Call::Script { script: Script::LockOnly, .. }) && !reply.is_error() {
            self.is_unordered = true;
        }
        let request = match call {
            Call::Script { request, .. } => Some(request),
            _ => None,
        };
        self.fences(world, key, request, reply, published);
        match request.map(|it| &it.command) {
            Some(Command::Release { token, .. }) if *reply == Reply::Int(1) => {
                self.given_back.insert(token.as_bytes().to_vec());
            }
            Some(Command::Acquire { token, .. }) => {
                self.note_late(world, token);
                let is_busy = reply.int().map_or(!reply.parts().is_empty(), |reply| reply < 0);
                // While the server settles, its record begins no belief.
                if is_busy
                    && self.remembers
                    && holder_of(world, &world.keys[key]).as_deref() == Some(token.as_bytes())
                {
                    let text = format!(
                        "{token} is told that somebody else has key{key}, and has it itself"
                    );
                    self.accuse(world, "P10 (no lost wake-up)", &text);
                }
                if let [_, _, ahead, _] = reply.parts() {
                    self.placed(token, ahead.int().unwrap_or(-1));
                }
            }
            _ => {}
        }
        let keys = world.keys[key].clone();
        let holder = holder_of(world, &keys);
        if let Some(holder) = &holder
            && Some(holder) != before.holder.as_ref()
        {
            let queue = waiters(world, &before.queue, &before.seen);
            if before.holder.is_none() {
                let first = queue.iter().find(|(_, is_alive)| *is_alive);
                self.watched_over(world, key, first.map(|(waiter, _)| &*waiter.token));
            }
            if let Some(request) = request {
                self.in_order(world, key, &queue, holder, &request.command);
                self.granted_late(world, key, holder);
            }
        }
        if holder.is_some() || holder != before.holder {
            self.note_record(world, key, &keys);
        }
        self.compare_all(world, key);
    }
}

impl Judge {
    /// A request that comes when its process has stopped to look after it may take a lease or a
    /// place in the queue: nobody can undo what is still under way.
    fn note_late(&mut self, world: &World, token: &Arc<str>) {
        if self.ended.get(token).is_some_and(|(.., until)| *until < world.now) {
            self.late.insert(token.clone());
        }
    }

    fn fences(
        &mut self,
        world: &World,
        key: usize,
        request: Option<&Request>,
        reply: &Reply,
        published: &[Published],
    ) {
        let pushes = published.iter().filter_map(|it| Push::parse(&it.message));
        let mut fences: Vec<_> = pushes.filter(|it| !it.is_hint()).map(|it| it.fence.0).collect();
        self.tally.by_message += fences.len() as u64;
        if let Some(Command::Acquire { .. }) = request.map(|it| &it.command) {
            // A busy reply is the server's time, negative.
            fences.extend(reply.int().and_then(|fence| u64::try_from(fence).ok()));
        }
        let has_clocks_apart =
            world.plan.has_clocks_apart || world.plan.lacks(Condition::SteadyClock);
        for fence in fences {
            let last = self.records[key].fence;
            if fence <= last && !has_clocks_apart {
                self.accuse(
                    world,
                    "P8 (fences grow)",
                    &format!("{fence} follows {last} on key{key}"),
                );
            }
            self.records[key].fence = fence;
        }
    }

    /// Every waiter before the new holder was dead, or has just given up.
    fn in_order(
        &mut self,
        world: &World,
        key: usize,
        queue: &[(Waiter, bool)],
        holder: &[u8],
        command: &Command,
    ) {
        // Who takes a lock over does not wait for it.
        let is_given = matches!(command, Command::Acquire { giver: Some(_), .. });
        if self.is_unordered || is_given {
            return;
        }
        let leaving: Option<&Arc<str>> = match command {
            Command::Release { token, .. } => Some(token),
            _ => None,
        };
        let new = queue.iter().find(|(waiter, _)| waiter.token.as_bytes() == holder);
        let asks = matches!(command, Command::Acquire { token, .. } if token.as_bytes() == holder);
        if let Some((waiter, false)) = new
            && !asks
        {
            let text = format!("{} got key{key} and is dead", waiter.token);
            self.accuse(world, "P11 (the dead are passed over)", &text);
        }
        let ahead = queue.iter().take_while(|(waiter, _)| waiter.token.as_bytes() != holder);
        let mut ahead =
            ahead.filter(|(waiter, _)| leaving.is_none_or(|token| **token != *waiter.token));
        if let Some((passed, _)) = ahead.find(|(_, is_alive)| *is_alive) {
            let holder = String::from_utf8_lossy(holder);
            let text = format!("{holder} got key{key} before {}", passed.token);
            self.accuse(world, "P11 (first come, first served)", &text);
        }
    }
}

fn key_of(world: &World, call: &Call) -> Option<usize> {
    let lock = match call {
        Call::Script { request, .. } => request.keys.lock.as_bytes(),
        Call::Command(words) => words.get(1)?,
        Call::CompareAndDelete { key, .. } => key,
    };
    world.keys.iter().position(|keys| keys.lock.as_bytes() == lock)
}
