//! A simulated server: real scripts over an in-memory keyspace, in virtual time.
//!
//! It runs Lua 5.1, as Redis does, in the caller's thread, and is deterministic. An unknown command
//! panics, so that no script is tested against guessed behaviour. `tests/fixtures/simulated.rs`
//! compares it with a real server.

mod channels;
mod commands;
mod denial;
mod keyspace;
mod lua;
mod lua54;
mod replication;

use std::cell::RefCell;
use std::rc::Rc;

use crate::Reply;
use denial::Caller;
pub use denial::Denial;
use keyspace::Keyspace;
use lua::ScriptRunner;
pub use lua::lua_syntax_error;
pub use lua54::with_lua54;
pub use replication::Replication;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublishedMessage {
    pub channel: Vec<u8>,
    pub message: Vec<u8>,
    /// Whether the message was sent with `SPUBLISH`, so that only `SSUBSCRIBE` receives it.
    pub sharded: bool,
}

/// A snapshot of a sorted set: scores and members, in order.
pub type Members = Rc<Vec<(f64, Rc<[u8]>)>>;

/// A handle to a script that a [`SimulatedServer`] has compiled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LoadedScript(usize);

pub struct SimulatedServer {
    state: Rc<RefCell<Keyspace>>,
    scripts: ScriptRunner,
}

impl Default for SimulatedServer {
    fn default() -> Self {
        Self::new()
    }
}

impl SimulatedServer {
    /// An empty server at time 0.
    #[must_use]
    pub fn new() -> Self {
        let state = Rc::<RefCell<Keyspace>>::default();
        Self { scripts: ScriptRunner::new(state.clone()), state }
    }

    /// Resets everything except the loaded scripts.
    pub fn renew(&self) {
        *self.state.borrow_mut() = Keyspace::default();
    }

    /// Sets the server's clock, in microseconds. The clock never advances by itself.
    pub fn set_time(&self, us: u64) {
        self.state.borrow_mut().now_us = us;
    }

    /// Advances the clock just after the next `TIME`. Before Redis 7.2, the clock runs on while a
    /// script does, so a script sees a stall of its server.
    pub fn stall_after_time(&self, us: u64) {
        self.state.borrow_mut().stall_us = us;
    }

    /// The server's clock, in milliseconds.
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        self.state.borrow().now_ms()
    }

    pub fn load(&mut self, source: &str) -> LoadedScript {
        LoadedScript(self.scripts.load(source))
    }

    /// Runs a script. Only [`Self::stall_after_time`] advances the clock meanwhile.
    #[must_use]
    pub fn run(&self, script: LoadedScript, keys: &[Vec<u8>], args: &[Vec<u8>]) -> Reply {
        self.begin(Caller::Script);
        self.scripts.run(script.0, keys, args)
    }

    #[must_use]
    pub fn command(&self, words: &[&[u8]]) -> Reply {
        self.begin(Caller::Client);
        commands::run(&mut self.state.borrow_mut(), words)
    }

    fn begin(&self, caller: Caller) {
        let mut state = self.state.borrow_mut();
        state.has_written = false;
        state.caller = caller;
    }

    /// Takes the messages that were published since the last call.
    #[must_use]
    pub fn published(&self) -> Vec<PublishedMessage> {
        std::mem::take(&mut self.state.borrow_mut().published)
    }

    /// How many members `ZRANGE` has returned since the last call.
    #[must_use]
    pub fn members_read(&self) -> usize {
        std::mem::take(&mut self.state.borrow_mut().members_read)
    }

    pub fn subscribe(&self, channel: &[u8]) {
        self.state.borrow_mut().channels.subscribe(channel);
    }

    pub fn unsubscribe(&self, channel: &[u8]) {
        self.state.borrow_mut().channels.unsubscribe(channel);
    }

    #[must_use]
    pub fn listeners(&self, channel: &[u8]) -> usize {
        self.state.borrow().channels.listeners(channel)
    }

    pub fn subscribe_sharded(&self, channel: &[u8]) {
        self.state.borrow_mut().shard_channels.subscribe(channel);
    }

    pub fn unsubscribe_sharded(&self, channel: &[u8]) {
        self.state.borrow_mut().shard_channels.unsubscribe(channel);
    }

    /// Makes these commands fail with this error, also inside scripts. `None` allows all again.
    /// As in Redis, an OOM error no longer stops a script that has called a write command.
    pub fn refuse(&self, refused: Option<(&'static [&'static str], &'static str)>) {
        self.state.borrow_mut().refused = refused;
    }

    /// Applies this rule to all commands, also inside scripts. `None` allows all again.
    pub fn deny(&self, denial: Option<Denial>) {
        self.state.borrow_mut().denial = denial;
    }

    /// The error for `EVAL` or `EVALSHA` with these keys, if the server denies that `command`
    /// before it looks for the script.
    #[must_use]
    pub fn denial_of_script(&self, command: &[u8], keys: &[&[u8]]) -> Option<Reply> {
        self.begin(Caller::Client);
        self.state.borrow_mut().denial_of(command, keys).map(Reply::Error)
    }

    /// Whether a command was denied since the last call, even if a script has caught the error.
    #[must_use]
    pub fn has_denied(&self) -> bool {
        std::mem::take(&mut self.state.borrow_mut().has_denied)
    }

    pub fn set_replication(&self, replication: Replication) {
        self.state.borrow_mut().replication = replication;
    }

    #[must_use]
    pub fn replication(&self) -> Replication {
        self.state.borrow().replication.clone()
    }

    /// The replication offset, which each write raises.
    pub fn offset(&self) -> u64 {
        self.state.borrow().replication.offset
    }

    /// Changes the replication state in place.
    pub fn change_replication(&self, change: impl FnOnce(&mut Replication)) {
        change(&mut self.state.borrow_mut().replication);
    }

    /// Sets the `run_id` that `INFO` reports: hexadecimal digits that name the server's process.
    pub fn set_run_id(&self, run_id: &str) {
        run_id.clone_into(&mut self.state.borrow_mut().run_id);
    }

    /// Replaces the data with a copy of `other`'s, like a full sync.
    pub fn copy_data(&self, other: &Self) {
        // Copying from itself would borrow the state twice.
        if !Rc::ptr_eq(&self.state, &other.state) {
            self.state.borrow_mut().copy(&other.state.borrow());
        }
    }

    /// Another server with this one's data and replication state, like a snapshot file.
    #[must_use]
    pub fn copy(&self) -> Self {
        let copy = Self::new();
        copy.copy_data(self);
        copy.set_replication(self.replication());
        copy
    }

    /// Sets the time at which the server started, in microseconds. `INFO` computes the uptime from
    /// it.
    pub fn set_started(&self, us: u64) {
        self.state.borrow_mut().started_us = us;
    }

    /// Makes `INFO` report the present keys as loaded at the start.
    pub fn count_keys_as_loaded(&self) {
        let count = self.keys().len();
        self.state.borrow_mut().loaded_keys = count;
    }

    /// Transfers the selected keys to `other`, with their remaining TTLs.
    pub fn give(&self, other: &Self, is_given: impl Fn(&[u8]) -> bool) {
        self.state.borrow_mut().give(&mut other.state.borrow_mut(), is_given);
    }

    /// Deletes all data, like a restart without persistence. Subscriptions are not affected.
    pub fn lose_data(&self) {
        self.state.borrow_mut().clear();
    }

    #[must_use]
    pub fn keys(&self) -> Vec<Vec<u8>> {
        self.state.borrow_mut().live_keys()
    }

    /// A key's string and its expiry time in milliseconds, without side effects.
    #[must_use]
    pub fn peek(&self, key: &[u8]) -> Option<(Vec<u8>, Option<u64>)> {
        self.state.borrow().peek(key)
    }

    /// A field of a hash, without side effects.
    #[must_use]
    pub fn peek_field(&self, key: &[u8], field: &[u8]) -> Option<Vec<u8>> {
        self.state.borrow().peek_field(key, field)
    }

    /// The members of a sorted set, without side effects.
    #[must_use]
    pub fn members(&self, key: &[u8]) -> Members {
        self.state.borrow().members(key)
    }
}
