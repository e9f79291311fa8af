//! A simulated server: real scripts over a keyspace in memory, at whatever time it is told.
//!
//! It runs Lua 5.1, as the servers do, over the few commands that the scripts call, in the caller's
//! thread and without a clock of its own: the same calls give the same replies. What it does not
//! know it refuses with a panic, so that a script which begins to use another command is not tested
//! against a guess. `tests/simulated.rs` asks it and a real server the same things.
//!
//! Knows Redis from the outside: commands, values, expiry, channels. No sockets, no locks.

mod channels;
mod commands;
mod keyspace;
mod lua;
mod lua54;
mod replication;

use std::cell::RefCell;
use std::rc::Rc;

use crate::Reply;
use keyspace::Keyspace;
use lua::Scripts;
pub use lua54::with_lua54;
pub use replication::Replication;

/// A message as it leaves for everybody who listens to its channel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Published {
    /// Where.
    pub channel: Vec<u8>,
    /// What.
    pub message: Vec<u8>,
    /// Whether it goes to subscribers of `SSUBSCRIBE` only.
    pub sharded: bool,
}

/// The members of a sorted set in order, each with its score, as they were at some moment.
pub type Members = Rc<Vec<(f64, Rc<[u8]>)>>;

/// A script that the server has been shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Loaded(usize);

/// The server.
pub struct Simulated {
    state: Rc<RefCell<Keyspace>>,
    scripts: Scripts,
}

impl Default for Simulated {
    fn default() -> Self {
        Self::new()
    }
}

impl Simulated {
    /// One that holds nothing, at the time 0.
    #[must_use]
    pub fn new() -> Self {
        let state = Rc::<RefCell<Keyspace>>::default();
        Self { scripts: Scripts::new(state.clone()), state }
    }

    /// Forgets everything but its scripts, as if it were new.
    pub fn renew(&self) {
        *self.state.borrow_mut() = Keyspace::default();
    }

    /// Makes it this late by its clock, in microseconds. Nothing else moves its time.
    pub fn set_time(&self, us: u64) {
        self.state.borrow_mut().now_us = us;
    }

    /// Compiles a script.
    pub fn load(&mut self, source: &str) -> Loaded {
        Loaded(self.scripts.load(source))
    }

    /// Runs a script, during which the time stands still.
    #[must_use]
    pub fn run(&self, script: Loaded, keys: &[Vec<u8>], args: &[Vec<u8>]) -> Reply {
        self.scripts.run(script.0, keys, args)
    }

    /// Runs a plain command.
    #[must_use]
    pub fn command(&self, words: &[&[u8]]) -> Reply {
        commands::run(&mut self.state.borrow_mut(), words)
    }

    /// The messages published since this was last asked.
    #[must_use]
    pub fn published(&self) -> Vec<Published> {
        std::mem::take(&mut self.state.borrow_mut().published)
    }

    /// One more listens to a channel.
    pub fn subscribe(&self, channel: &[u8]) {
        self.state.borrow_mut().channels.subscribe(channel);
    }

    /// One fewer does.
    pub fn unsubscribe(&self, channel: &[u8]) {
        self.state.borrow_mut().channels.unsubscribe(channel);
    }

    /// How many listen to a channel.
    #[must_use]
    pub fn listeners(&self, channel: &[u8]) -> usize {
        self.state.borrow().channels.listeners(channel)
    }

    /// One more listens to a sharded channel.
    pub fn subscribe_sharded(&self, channel: &[u8]) {
        self.state.borrow_mut().shard_channels.subscribe(channel);
    }

    /// One fewer does.
    pub fn unsubscribe_sharded(&self, channel: &[u8]) {
        self.state.borrow_mut().shard_channels.unsubscribe(channel);
    }

    /// How many listen to a sharded channel.
    #[must_use]
    pub fn listeners_sharded(&self, channel: &[u8]) -> usize {
        self.state.borrow().shard_channels.listeners(channel)
    }

    /// Refuses these commands with that error from now on, also inside scripts; `None`: it refuses
    /// nothing.
    pub fn refuse(&self, refused: Option<(&'static [&'static str], &'static str)>) {
        self.state.borrow_mut().refused = refused;
    }

    /// Makes it a primary or a replica, of this history.
    pub fn set_replication(&self, replication: Replication) {
        self.state.borrow_mut().replication = replication;
    }

    /// What it says about its replication.
    #[must_use]
    pub fn replication(&self) -> Replication {
        self.state.borrow().replication.clone()
    }

    /// Holds from now on what the other one holds at this moment, as after a replica's sync.
    pub fn copy_data(&self, other: &Self) {
        // Its own data is what it holds already.
        if !Rc::ptr_eq(&self.state, &other.state) {
            self.state.borrow_mut().copy(&other.state.borrow());
        }
    }

    /// Has run since this time by its clock, in microseconds.
    pub fn set_started(&self, us: u64) {
        self.state.borrow_mut().started_us = us;
    }

    /// Gives another server some of its keys, each for as long as it has left.
    pub fn give(&self, other: &Self, is_given: impl Fn(&[u8]) -> bool) {
        self.state.borrow_mut().give(&mut other.state.borrow_mut(), is_given);
    }

    /// Loses all data, as a restart without a disk does. Channels are its connections' matter.
    pub fn lose_data(&self) {
        self.state.borrow_mut().clear();
    }

    /// All keys that have not expired.
    #[must_use]
    pub fn keys(&self) -> Vec<Vec<u8>> {
        self.state.borrow_mut().live_keys()
    }

    /// The text under a key, if there is one, and when it expires by the server's clock in
    /// milliseconds. Asking changes nothing.
    #[must_use]
    pub fn peek(&self, key: &[u8]) -> Option<(Vec<u8>, Option<u64>)> {
        self.state.borrow().peek(key)
    }

    /// The members of a sorted set. Asking changes nothing.
    #[must_use]
    pub fn members(&self, key: &[u8]) -> Members {
        self.state.borrow().members(key)
    }
}
