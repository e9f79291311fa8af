//! What the server does: to whom it gives a lock, in which order and with which fence.
//!
//! P8: every fence is greater than all before. P11: no waiter that lives is passed over.

use crate::plan::conditions::Condition;
use crate::world::World;
use crate::world::network::Call;
use redismutex_core::protocol::{Command, LockKeys, Push, Request, Script, Waiter};
use redismutex_testkit::{Members, Published, Reply};
use std::rc::Rc;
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

impl World {
    fn key_of(&self, call: &Call) -> Option<usize> {
        let lock = match call {
            Call::Script { request, .. } => request.keys.lock.as_bytes(),
            Call::Command(words) => words.get(1)?,
            Call::CompareAndDelete { key, .. } => key,
        };
        self.judge.keys.iter().position(|keys| keys.lock.as_bytes() == lock)
    }

    pub(crate) fn before(&mut self, call: &Call) -> Option<Before> {
        let key = self.key_of(call)?;
        let keys = self.judge.keys[key].clone();
        let holder = self.holder(&keys);
        self.free_if_ended(key, holder.is_none());
        let machine = &self.server().machine;
        let (queue, seen) = (machine.members(keys.queue()), machine.members(keys.seen()));
        self.judge.longest_queue = self.judge.longest_queue.max(queue.len() + 1);
        Some(Before { key, holder, queue, seen })
    }

    pub(super) fn holder(&self, keys: &LockKeys) -> Option<Vec<u8>> {
        self.server().machine.peek(keys.lock.as_bytes()).map(|(holder, _)| holder)
    }

    /// The waiters, and whether each is alive.
    pub(super) fn waiters(&self, queue: &Members, seen: &Members) -> Vec<(Waiter, bool)> {
        let now_ms = self.server().script_us(self.now) / 1000;
        let is_alive = |entry: &[u8], waiter: &Waiter| match &waiter.channel {
            Some(channel) => self.server().machine.listeners(channel.as_bytes()) > 0,
            None => seen.iter().any(|(until, other)| **other == *entry && *until > now_ms as f64),
        };
        let read = |(_, entry): &(f64, Rc<[u8]>)| {
            let waiter = Waiter::parse(entry)?;
            let is_alive = is_alive(entry, &waiter);
            Some((waiter, is_alive))
        };
        queue.iter().filter_map(read).collect()
    }

    pub(crate) fn after(
        &mut self,
        wire: usize,
        call: &Call,
        before: Option<Before>,
        reply: &Reply,
        published: &[Published],
    ) {
        self.note(|world| world.told(wire, call, reply, published));
        let Some(before) = before else { return };
        let key = before.key;
        if matches!(call, Call::Script { script: Script::LockOnly, .. }) && !reply.is_error() {
            self.judge.is_unordered = true;
        }
        let request = match call {
            Call::Script { request, .. } => Some(request),
            _ => None,
        };
        self.fences(key, request, reply, published);
        match request.map(|it| &it.command) {
            Some(Command::Release { token, .. }) if *reply == Reply::Int(1) => {
                self.judge.given_back.insert(token.as_bytes().to_vec());
            }
            Some(Command::Acquire { token, .. }) => {
                self.note_late(token);
                let is_busy = reply.int().map_or(!reply.parts().is_empty(), |reply| reply < 0);
                // While the server settles, its record begins no belief.
                if is_busy
                    && self.judge.remembers
                    && self.holder(&self.judge.keys[key]).as_deref() == Some(token.as_bytes())
                {
                    let text = format!(
                        "{token} is told that somebody else has key{key}, and has it itself"
                    );
                    self.accuse("P10 (no lost wake-up)", &text);
                }
                if let [_, _, ahead, _] = reply.parts() {
                    self.placed(token, ahead.int().unwrap_or(-1));
                }
            }
            _ => {}
        }
        let keys = self.judge.keys[key].clone();
        let holder = self.holder(&keys);
        if let Some(holder) = &holder
            && Some(holder) != before.holder.as_ref()
        {
            let queue = self.waiters(&before.queue, &before.seen);
            if before.holder.is_none() {
                let first = queue.iter().find(|(_, is_alive)| *is_alive);
                self.watched_over(key, first.map(|(waiter, _)| &*waiter.token));
            }
            if let Some(request) = request {
                self.in_order(key, &queue, holder, &request.command);
                self.granted_late(key, holder);
            }
        }
        if holder.is_some() || holder != before.holder {
            self.note_record(key, &keys);
        }
        self.compare_all(key);
    }

    /// A request that comes when its process has stopped to look after it may take a lease or a
    /// place in the queue: nobody can undo what is still under way.
    fn note_late(&mut self, token: &Arc<str>) {
        if self.judge.ended.get(token).is_some_and(|(.., until)| *until < self.now) {
            self.judge.late.insert(token.clone());
        }
    }

    fn fences(
        &mut self,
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
            self.plan.has_clocks_apart || self.plan.lacks(Condition::SteadyClock);
        for fence in fences {
            let last = self.judge.records[key].fence;
            if fence <= last && !has_clocks_apart {
                self.accuse("P8 (fences grow)", &format!("{fence} follows {last} on key{key}"));
            }
            self.judge.records[key].fence = fence;
        }
    }

    /// Every waiter before the new holder was dead, or has just given up.
    fn in_order(&mut self, key: usize, queue: &[(Waiter, bool)], holder: &[u8], command: &Command) {
        // Who takes a lock over does not wait for it.
        let is_given = matches!(command, Command::Acquire { giver: Some(_), .. });
        if self.judge.is_unordered || is_given {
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
            self.accuse("P11 (the dead are passed over)", &text);
        }
        let ahead = queue.iter().take_while(|(waiter, _)| waiter.token.as_bytes() != holder);
        let mut ahead =
            ahead.filter(|(waiter, _)| leaving.is_none_or(|token| **token != *waiter.token));
        if let Some((passed, _)) = ahead.find(|(_, is_alive)| *is_alive) {
            let holder = String::from_utf8_lossy(holder);
            let text = format!("{holder} got key{key} before {}", passed.token);
            self.accuse("P11 (first come, first served)", &text);
        }
    }

    pub(crate) fn told(
        &self,
        wire: usize,
        call: &Call,
        reply: &Reply,
        published: &[Published],
    ) -> String {
        let process = self.wires[wire].process;
        let asked = match call {
            Call::Script { script, how, request } => {
                let lock = &request.keys.lock;
                let command = match &request.command {
                    Command::Acquire { token, expiry, entry, ticket, .. } => {
                        let queues = entry.is_some();
                        format!(
                            "acquire {lock} {token} for {expiry:?}, queues {queues}, ticket {ticket}"
                        )
                    }
                    Command::Renew { token, expiry } => {
                        format!("renew {lock} {token} to {expiry:?}")
                    }
                    Command::Extend { token, expiry } => {
                        format!("extend {lock} {token} to {expiry:?}")
                    }
                    Command::Release { token, entry } => {
                        format!("release {lock} {token}, queued {}", entry.is_some())
                    }
                    Command::Inspect { .. } => format!("inspect {lock}"),
                    Command::OnceBegin { token, .. } => {
                        format!("begin the run of {lock} as {token}")
                    }
                    Command::OnceEnd { token, .. } => format!("end the run of {lock} as {token}"),
                };
                format!("{command} ({script:?}, {how:?})")
            }
            Call::Command(words) => words
                .iter()
                .map(|word| match word.len() {
                    ..200 => String::from_utf8_lossy(word).into_owned(),
                    length => format!("<{length} bytes>"),
                })
                .collect::<Vec<_>>()
                .join(" "),
            Call::CompareAndDelete { token, .. } => format!("delete the record of {token}"),
        };
        let pushes: String = published
            .iter()
            .map(|it| {
                let (channel, message) =
                    (String::from_utf8_lossy(&it.channel), String::from_utf8_lossy(&it.message));
                format!(", publishes {message:?} on {channel}")
            })
            .collect();
        let (server, wire) = (self.wires[wire].server + 1, wire + 1);
        format!("   server {server}, for p{process} over {wire}: {asked}: {reply:?}{pushes}")
    }
}
