//! Combines the servers' replies to an inspect. A fault never counts as "free".

use crate::protocol::Inspection;
use std::cmp::Reverse;
use std::sync::Arc;

/// What a caller wants to learn from an inspect, which decides when a quorum has answered it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InspectGoal {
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

/// One reply, by its position in [`InspectTally::replies`]. Faults have no position.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReplyIndex(pub(super) usize);

/// The replies to one inspect. A decision names the reply that stands for the quorum.
#[derive(Debug)]
pub(super) struct InspectTally {
    pub(super) goal: InspectGoal,
    pub(super) replies: Vec<Inspection>,
    voters: usize,
}

impl InspectTally {
    pub(super) fn new(voters: usize) -> Self {
        Self { goal: InspectGoal::Holder, replies: Vec::new(), voters }
    }

    /// The decision, if no further reply can change it.
    pub(super) fn certain(&self) -> Option<ReplyIndex> {
        // Only one owner token can have a majority, so that meets every goal.
        self.held_by_majority().or_else(|| match &self.goal {
            InspectGoal::Holder | InspectGoal::Agreement => self.grantable_by_majority(),
            InspectGoal::Owner(token) | InspectGoal::UndisputedOwner(token) => {
                self.decisive_denial(token)
            }
        })
    }

    /// The decision if none is certain and no further reply is awaited.
    pub(super) fn without_agreement(&self) -> Option<ReplyIndex> {
        match &self.goal {
            // A paused server may have forgotten the lock, so any token outweighs its "free".
            InspectGoal::Holder if self.has_majority() => self.commonest().or_else(|| self.free()),
            // No majority shows the token, so one denial is enough to dispute it.
            InspectGoal::UndisputedOwner(token) => self.denials(token).next(),
            // Any answer would be a guess, so the read fails.
            InspectGoal::Holder | InspectGoal::Agreement | InspectGoal::Owner(_) => None,
        }
    }

    /// Whether the read may end without the slow servers. That must never make a lock look free.
    pub(super) fn may_close(&self) -> bool {
        match self.goal {
            // While no reply shows a token, a slow server may be the one that knows the holder.
            InspectGoal::Holder => self.has_majority() && self.commonest().is_some(),
            // Closing fails this read, which claims nothing about the lock.
            InspectGoal::Agreement => self.has_majority(),
            // The slow servers may complete the owner's majority.
            InspectGoal::Owner(_) | InspectGoal::UndisputedOwner(_) => false,
        }
    }

    pub(super) fn has_majority(&self) -> bool {
        self.replies.len() >= self.majority()
    }

    fn majority(&self) -> usize {
        super::majority(self.voters)
    }

    fn reply(&self, index: ReplyIndex) -> &Inspection {
        &self.replies[index.0]
    }

    /// The replies whose owner token passes `test`, in the order of their arrival.
    fn matching(&self, test: impl Fn(Option<&[u8]>) -> bool) -> impl Iterator<Item = ReplyIndex> {
        let all = (0..self.replies.len()).map(ReplyIndex);
        all.filter(move |index| test(self.reply(*index).token.as_deref()))
    }

    /// The replies that show another owner token, or none.
    fn denials(&self, token: &str) -> impl Iterator<Item = ReplyIndex> {
        self.matching(move |shown| shown != Some(token.as_bytes()))
    }

    /// The denial after which too few servers are left to give `token` a majority.
    fn decisive_denial(&self, token: &str) -> Option<ReplyIndex> {
        let tolerated_denials = self.voters - self.majority();
        // `nth` counts from zero, so this is the first denial beyond those.
        self.denials(token).nth(tolerated_denials)
    }

    /// How many replies show the owner token of this one.
    fn votes_of(&self, index: ReplyIndex) -> usize {
        self.matching(|shown| shown == self.reply(index).token.as_deref()).count()
    }

    /// A reply with the commonest owner token, if possible from a server that is not paused.
    fn commonest(&self) -> Option<ReplyIndex> {
        let held = self.matching(|shown| shown.is_some());
        held.max_by_key(|index| (self.votes_of(*index), Reverse(self.reply(*index).pause_left)))
    }

    fn held_by_majority(&self) -> Option<ReplyIndex> {
        self.commonest().filter(|index| self.votes_of(*index) >= self.majority())
    }

    /// If a majority shows no token, the reply whose pause lasts until a majority can grant.
    fn free(&self) -> Option<ReplyIndex> {
        let mut free: Vec<_> = self.matching(|shown| shown.is_none()).collect();
        free.sort_by_key(|index| self.reply(*index).pause_left);
        let earliest_majority = free.get(..self.majority())?;
        earliest_majority.last().copied()
    }

    /// As [`free`](Self::free), without the paused servers, which may have forgotten the lock.
    fn grantable_by_majority(&self) -> Option<ReplyIndex> {
        self.free().filter(|index| self.reply(*index).pause_left.is_none())
    }
}
