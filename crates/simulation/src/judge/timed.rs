//! Checks the holders of timed locks, beyond what `holders.rs` checks of every guard.
//!
//! P9: a bare lock sends only confirmations and bare restores, which lengthen nothing, and a
//! dropped one sends nothing. The judge watches requests and not keys, because a server that
//! returns to older data revives locks by itself. P16: a heartbeat before the deadline finds its
//! lock, or restores it.

use super::Judge;
use crate::plan::FaultMix;
use crate::world::World;
use crate::world::message::Call;
use redismutex_core::engine::Lane;
use redismutex_core::protocol::Command::{Confirm, Extend, Release, Renew};
use std::sync::Arc;

/// What the holder of a timed lock is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimedState {
    Bare,
    Dropped,
    InBlock,
    Extending,
    /// The lock is being freed, or its guard is gone. The guard promises nothing from now on.
    Ended,
}

impl Judge {
    pub(crate) fn on_timed(&mut self, world: &World, token: &Arc<str>, state: TimedState) {
        world.note(|_| format!("the timed lock {token} is {state:?}"));
        self.tally.timed_locks += u64::from(self.timed.insert(token.clone(), state).is_none());
        if state == TimedState::Ended {
            self.holders.retain(|_, holder| holder.guard.token() != token);
        }
    }

    /// Checks a request that a process writes to `wire`.
    pub(crate) fn on_request(&mut self, world: &World, wire: usize, call: &Call) {
        let find = |token: &str| self.timed.get_key_value(token);
        let timed = match call {
            _ if self.timed.is_empty() => None,
            Call::Script { request, .. } => match &request.command {
                Renew { token, .. } | Extend { token, .. } | Release { token, .. } => find(token),
                Confirm { token, .. } => find(token).filter(|(_, it)| **it != TimedState::Bare),
                _ => None,
            },
            // This script only reads the locks whose tokens it gets.
            Call::Command(argv)
                if argv.get(1).is_some_and(|it| it.starts_with(b"-- check_era")) =>
            {
                None
            }
            // A restore is the only other raw command with an owner token.
            Call::Command(argv) => argv.iter().find_map(|it| find(std::str::from_utf8(it).ok()?)),
            Call::CompareAndDelete { .. } => None,
        };
        let Some((token, state)) = timed else { return };
        let is_callers = world.wires[wire].client.lane == Lane::Callers;
        let is_restore = matches!(call, Call::Command(_));
        let is_bare_restore =
            matches!(call, Call::Command(argv) if argv.ends_with(&[b"bare".into()]));
        match state {
            // A call returns with the majority's votes, and goes on at the other servers.
            TimedState::Bare | TimedState::Dropped
                if is_callers && world.plan.fault_mix == FaultMix::Quorum => {}
            TimedState::Bare if is_bare_restore => self.tally.bare_restores += 1,
            TimedState::Bare | TimedState::Dropped => {
                let text = format!("a request was sent for {token}, which is {state:?}");
                self.report(world, "P9 (a bare lock is not lengthened)", &text);
            }
            TimedState::InBlock if is_restore && !is_callers => self.tally.block_restores += 1,
            TimedState::Extending if is_restore && is_callers => self.tally.heartbeat_restores += 1,
            _ => {}
        }
    }

    /// A heartbeat was told "not owned" before the deadline of its guard.
    pub(crate) fn on_heartbeat_refused(&mut self, world: &World, process: usize, token: &str) {
        if self.keeps_data || self.keeps_lock(world, process, token) {
            let text = format!("{token} could not be extended within its lease");
            self.report(world, "P16 (a living holder keeps its lock)", &text);
        }
    }
}
