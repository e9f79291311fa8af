//! Combines the servers' replies to an inspect. A fault never counts as "free".

use crate::protocol::Inspection;
use std::cmp::Reverse;
use std::sync::Arc;

/// What a caller wants to learn from an inspect, which decides when a quorum has answered it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Question {
    /// Who may hold the lock? If no majority agrees, the reply shows the commonest owner token.
    Holder,
    /// Does a majority show one owner token, or could it grant the lock? Otherwise the read fails.
    Agreement,
    /// Does a majority show this owner token? The reply shows it only if so. The read fails if the
    /// missing servers would decide.
    Owner(Arc<str>),
    /// Like `Owner`, but one denial decides if the missing servers leave the question open.
    UndisputedOwner(Arc<str>),
}

/// The replies to one inspect. A decision is the index of the reply that stands for the quorum.
#[derive(Debug)]
pub(super) struct Reading {
    pub(super) question: Question,
    pub(super) replies: Vec<Inspection>,
    voters: usize,
}

impl Reading {
    pub(super) fn new(voters: usize) -> Self {
        Self { question: Question::Holder, replies: Vec::new(), voters }
    }

    /// The decision, if no further reply can change it.
    pub(super) fn certain(&self) -> Option<usize> {
        let held = self.commonest().filter(|at| self.votes_of(*at) >= self.majority());
        match &self.question {
            Question::Holder | Question::Agreement => {
                held.or_else(|| self.free().filter(|at| self.replies[*at].pause_left.is_none()))
            }
            Question::Owner(token) | Question::UndisputedOwner(token) => {
                held.or_else(|| self.denials(token).nth(self.voters - self.majority()))
            }
        }
    }

    /// The decision if none is certain and no further reply is awaited.
    pub(super) fn without_agreement(&self) -> Option<usize> {
        match &self.question {
            // A paused server may have forgotten the lock, so any token outweighs its "free".
            Question::Holder if self.has_majority() => self.commonest().or_else(|| self.free()),
            Question::UndisputedOwner(token) => self.denials(token).next(),
            Question::Holder | Question::Agreement | Question::Owner(_) => None,
        }
    }

    /// Whether the read may end without the slow servers. That must never make a lock look free.
    pub(super) fn may_close(&self) -> bool {
        match self.question {
            Question::Holder => self.has_majority() && self.commonest().is_some(),
            Question::Agreement => self.has_majority(),
            Question::Owner(_) | Question::UndisputedOwner(_) => false,
        }
    }

    pub(super) fn has_majority(&self) -> bool {
        self.replies.len() >= self.majority()
    }

    fn majority(&self) -> usize {
        super::majority(self.voters)
    }

    fn matching(&self, test: impl Fn(Option<&[u8]>) -> bool) -> impl Iterator<Item = usize> {
        (0..self.replies.len()).filter(move |at| test(self.replies[*at].token.as_deref()))
    }

    fn denials(&self, token: &str) -> impl Iterator<Item = usize> {
        self.matching(move |shown| shown != Some(token.as_bytes()))
    }

    fn votes_of(&self, at: usize) -> usize {
        self.matching(|shown| shown == self.replies[at].token.as_deref()).count()
    }

    /// A reply with the commonest owner token, if possible from a server that is not paused.
    fn commonest(&self) -> Option<usize> {
        let held = self.matching(|shown| shown.is_some());
        held.max_by_key(|at| (self.votes_of(*at), Reverse(self.replies[*at].pause_left)))
    }

    /// If a majority shows no token, the reply whose pause lasts until a majority can grant.
    fn free(&self) -> Option<usize> {
        let mut free: Vec<_> = self.matching(|shown| shown.is_none()).collect();
        free.sort_by_key(|at| self.replies[*at].pause_left);
        free.get(self.majority() - 1).copied()
    }
}
