//! When the search for a slot's owner turns from the known nodes to the seeds. No I/O and no clock.

/// How many nodes, and how many seeds, one step asks for the first time. It asks only one again.
pub(super) const FIRST_QUERIES_PER_STEP: usize = 4;
/// The head start of the known nodes. It counts steps, so that a stall of this process does not use
/// it up. It leaves time for an optional call, which gives up after a second.
const HEAD_START_STEPS: u32 = 2;
/// The same, while a known node may only be slow. It leaves time for a call with the default
/// `reply_timeout` that has first waited on a silent connection.
pub(crate) const HEAD_START_STEPS_IF_SLOW: u32 = 6;

/// How far the search has widened since each failed route last had an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// No step has found a route without an answer since then.
    Answered,
    /// This many steps have, and have asked only known nodes.
    HeadStart { steps: u32 },
    /// The head start is over, so each step asks seeds too.
    AskingSeeds,
}

/// Whether the known nodes of the cluster can still name the slot's owner.
#[derive(Clone, Copy, Debug)]
pub(super) enum KnownNodes {
    /// An earlier query has reached its node's host, or has yet to try.
    MayBeSlow,
    /// Some are being asked, but no earlier query shows a sign of life.
    Unresponsive,
    /// There is none to ask, and no query is under way.
    NoneToAsk,
}

impl Phase {
    /// How many known nodes a step may ask for the first time.
    pub(super) fn most_first_queries(self) -> usize {
        match self {
            // Usually only the owner has failed, so any other node can answer.
            Self::Answered => 1,
            // Many nodes may be gone, and asking them one by one would take too long.
            Self::HeadStart { .. } | Self::AskingSeeds => FIRST_QUERIES_PER_STEP,
        }
    }

    /// The phase after a step that has found a route without an answer.
    pub(super) fn after_unanswered_step(self, known_nodes: KnownNodes) -> Self {
        let steps = match self {
            Self::Answered => 0,
            Self::HeadStart { steps } => steps,
            // Only an answer earns the known nodes another head start.
            Self::AskingSeeds => return self,
        };
        debug_assert!(steps <= HEAD_START_STEPS_IF_SLOW, "every head start ends");
        let head_start = match known_nodes {
            // A slow node of our cluster must not lose to a quick seed of another.
            KnownNodes::MayBeSlow => HEAD_START_STEPS_IF_SLOW,
            // The cluster may have moved to other addresses, which only the seeds lead to.
            KnownNodes::Unresponsive => HEAD_START_STEPS,
            // Waiting cannot bring an answer.
            KnownNodes::NoneToAsk => 0,
        };
        if steps < head_start { Self::HeadStart { steps: steps + 1 } } else { Self::AskingSeeds }
    }
}

#[cfg(test)]
mod tests {
    use super::KnownNodes::{MayBeSlow, NoneToAsk, Unresponsive};
    use super::Phase::{Answered, AskingSeeds, HeadStart};

    #[test]
    fn seeds_are_asked_only_after_the_head_start() {
        for (before, nodes, after) in [
            (Answered, Unresponsive, HeadStart { steps: 1 }),
            (Answered, MayBeSlow, HeadStart { steps: 1 }),
            (Answered, NoneToAsk, AskingSeeds),
            (HeadStart { steps: 1 }, Unresponsive, HeadStart { steps: 2 }),
            (HeadStart { steps: 1 }, NoneToAsk, AskingSeeds),
            (HeadStart { steps: 2 }, Unresponsive, AskingSeeds),
            (HeadStart { steps: 2 }, MayBeSlow, HeadStart { steps: 3 }),
            (HeadStart { steps: 3 }, Unresponsive, AskingSeeds),
            (HeadStart { steps: 5 }, MayBeSlow, HeadStart { steps: 6 }),
            (HeadStart { steps: 6 }, MayBeSlow, AskingSeeds),
            (AskingSeeds, MayBeSlow, AskingSeeds),
        ] {
            assert_eq!(before.after_unanswered_step(nodes), after, "{before:?}, {nodes:?}");
        }
    }

    #[test]
    fn only_the_first_step_asks_a_single_node() {
        for (phase, most) in [(Answered, 1), (HeadStart { steps: 1 }, 4), (AskingSeeds, 4)] {
            assert_eq!(phase.most_first_queries(), most, "{phase:?}");
        }
    }
}
