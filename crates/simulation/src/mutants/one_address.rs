//! Mistakes in the rules for a primary behind one address. The scenes in `cases/one_address` show a
//! second holder for each of [`UNSAFE`], and a needless stop for each of [`STOPPING`].

use crate::mutant::{InjectedBug, Mutant, script, source, world};
use crate::plan::FaultMix::Failovers;

const STANDING: &str = "engine/failover_state/standing.rs";
const NEEDS_CONFIRMATION: &str = "self.needs_confirmation() && self.is_unconfirmed(sent)";

pub(super) const UNSAFE: &[Mutant] = &[
    source(
        "address: missing replica raises no question",
        Failovers,
        STANDING,
        "self.cut.silent > 0 || now.live < self.most_listed",
        "self.cut.silent > 0",
    ),
    source(
        "address: unconfirmed primary goes on",
        Failovers,
        STANDING,
        NEEDS_CONFIRMATION,
        "false",
    ),
    source(
        "address: two silent replicas stop nothing",
        Failovers,
        STANDING,
        "Some(Stop::CutOff { silent, left, can_read_record: !self.refuses_script })",
        "None",
    ),
    source(
        "address: reading never expires",
        Failovers,
        STANDING,
        "sent < read + SHORTEST_READING + (MAX_LIVE_LAG - reading.replicas.lag)",
        "true",
    ),
    source(
        "address: pushed grant needs no reading",
        Failovers,
        "engine/failover_state/eras.rs",
        "watch.trusts(connection, now)",
        "true",
    ),
    script(
        "address: cut is not recorded",
        Failovers,
        "protocol/failover/read_replicas.lua",
        "silent > (tonumber(recorded or '0') or 0)",
        "false",
    ),
    world("address: question needs no look-up", Failovers, InjectedBug::QuestionSkipsLookUp),
];

pub(crate) const STOPPING: &[Mutant] = &[
    source(
        "address: any failed question stops locks",
        Failovers,
        STANDING,
        NEEDS_CONFIRMATION,
        "self.is_unconfirmed(sent)",
    ),
    source(
        "address: live replica is ignored",
        Failovers,
        STANDING,
        "reading.replicas.live > 0",
        "false",
    ),
    world("address: closed link counts as silent", Failovers, InjectedBug::ClosedLinkIsSilent),
];
