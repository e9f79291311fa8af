//! Mistakes by which a stall or a burst outlasts its cause.
//!
//! The prefix of their names makes them meet the scenes of an overload.

use crate::mutant::{Mutant, source};
use crate::plan::FaultMix::Rough;

pub(super) const MUTANTS: &[Mutant] = &[
    source(
        "overload: dropped attempt to connect keeps its turn",
        Rough,
        "engine/transport/node/connecting.rs",
        "DialState::BackingOff(self.env.sleep_until(when), when)",
        "{
            state.last_dial = when;
            DialState::BackingOff(self.env.sleep_until(when), when)
        }",
    ),
    source(
        "overload: request is repeated although its connection answers",
        Rough,
        "engine/holding/watchdog.rs",
        "self.outwait_backlog(&mut it, now)",
        "()",
    ),
];
