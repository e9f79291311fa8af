//! Tracks which servers of a quorum have voted for a grant, and which votes are still to be filled.

use crate::engine::lease::hold_mode::HoldMode;
use crate::sync::{Mutex, lock};

#[derive(Clone, Copy, PartialEq, Eq)]
enum VoteState {
    Missing,
    Filling,
    /// The server has had the lock, or may have had it. It is never filled, so fills reach only a
    /// minority, and cannot revive a lock that was released by force.
    Given,
}

/// The votes of one acquisition, including those that arrive after the majority's.
pub(crate) struct GrantVotes(Mutex<State>);

struct State {
    votes: Vec<VoteState>,
    mode: HoldMode,
    is_leaked: bool,
}

impl GrantVotes {
    pub(crate) fn new(voters: usize) -> Self {
        let votes = vec![VoteState::Missing; voters];
        Self(Mutex::new(State { votes, mode: HoldMode::Guard, is_leaked: false }))
    }

    pub(crate) fn record(&self, voter: usize) {
        lock(&self.0).votes[voter] = VoteState::Given;
    }

    pub(crate) fn has(&self, voter: usize) -> bool {
        lock(&self.0).votes[voter] == VoteState::Given
    }

    pub(crate) fn is_complete(&self) -> bool {
        lock(&self.0).votes.iter().all(|vote| *vote == VoteState::Given)
    }

    /// Returns `false` if the vote is given, or is being filled already.
    pub(crate) fn begin_fill(&self, voter: usize) -> bool {
        self.replace(voter, VoteState::Missing, VoteState::Filling)
    }

    pub(crate) fn end_fill(&self, voter: usize) {
        self.replace(voter, VoteState::Filling, VoteState::Missing);
    }

    fn replace(&self, voter: usize, old: VoteState, new: VoteState) -> bool {
        let vote = &mut lock(&self.0).votes[voter];
        let matches = *vote == old;
        if matches {
            *vote = new;
        }
        matches
    }

    pub(crate) fn set_mode(&self, mode: HoldMode) {
        lock(&self.0).mode = mode;
    }

    pub(crate) fn leak(&self) {
        lock(&self.0).is_leaked = true;
    }

    pub(crate) fn is_bare(&self) -> bool {
        lock(&self.0).mode == HoldMode::Bare
    }

    /// Whether the lock stays on the servers when its guard ends.
    pub(crate) fn outlives_guard(&self) -> bool {
        let state = lock(&self.0);
        state.is_leaked || state.mode != HoldMode::Guard
    }
}
