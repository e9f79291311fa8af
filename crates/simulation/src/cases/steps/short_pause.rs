//! Cases about the end of a short pause, at an old server, with very short leases, or after a
//! full one.

use super::{Case, ScriptFixture};
use crate::time::{SECOND, ms};
use redismutex_core::protocol::failover::short_pause::ShortPauseRequest;
use redismutex_core::protocol::failover::{
    ERA, EraCall, EraScope, KnownHistory, ReplicaConfirmation, ScriptForm, check_era,
};
use redismutex_testkit::Replication;
use std::time::Duration;

pub(super) const CASES: &[(&str, Case)] = &[
    ("a server skips the short pause before it is a minute old", pauses_while_young),
    ("a server that is over a minute old makes a short pause", grants_at_once_when_old),
    ("a short lease cuts the short pause for longer ones", begins_a_cut_pause_again),
    ("a second restart cuts a full pause", keeps_a_full_pause),
];

const MINUTE: Duration = ms(60_000);

impl ScriptFixture {
    /// Restarts the server with its data, `seconds` before the next request. Returns the former
    /// replication id. A backlog keeps the uptime from shortening the full pause.
    fn reloads(&mut self, seconds: u64) -> String {
        let known = self.checks_era("");
        self.now += 10 * SECOND;
        self.server.set_run("e".repeat(40));
        self.server.set_started(self.now);
        self.server.machine.count_keys_as_loaded();
        let history = "7".repeat(40);
        let replication = Replication { history, has_backlog: true, ..Replication::default() };
        self.server.machine.set_replication(replication);
        self.now += seconds * SECOND;
        known
    }

    /// Runs `check_era.lua` as a client that accepts the short pause and misses no write.
    fn pauses_briefly(&mut self, longest: Duration, known: &str) {
        let request = ShortPauseRequest::OF_NEW_CLIENT;
        let known = KnownHistory { id: known, has_restarted: false };
        let call =
            EraCall { known, ..EraCall::new(ERA, longest, EraScope::SingleServer(&request)) };
        self.send(call.command(ScriptForm::Source));
    }

    /// Whether the pause ends between two and four seconds from now.
    fn has_short_pause(&mut self) -> bool {
        self.now += 2 * SECOND;
        let is_paused = self.acquires("next").is_none();
        self.now += 2 * SECOND;
        is_paused && self.acquires("next").is_some()
    }
}

fn pauses_while_young(fixture: &mut ScriptFixture) -> bool {
    let known = fixture.reloads(58);
    fixture.pauses_briefly(MINUTE, &known);
    fixture.has_short_pause()
}

fn grants_at_once_when_old(fixture: &mut ScriptFixture) -> bool {
    let known = fixture.reloads(63);
    fixture.pauses_briefly(MINUTE, &known);
    fixture.acquires("next").is_some()
}

/// No short pause outlasts the longest lease, so the first client's ends too early for the second.
fn begins_a_cut_pause_again(fixture: &mut ScriptFixture) -> bool {
    let known = fixture.reloads(0);
    // The old record would give the first client a longer lease than its own.
    drop(fixture.server.machine.command(&[b"DEL", ERA]));
    fixture.pauses_briefly(ms(500), &known);
    fixture.pauses_briefly(MINUTE, &known);
    fixture.has_short_pause()
}

/// The second client has not met the full pause, so only the era record tells of it.
fn keeps_a_full_pause(fixture: &mut ScriptFixture) -> bool {
    let known = fixture.reloads(0);
    fixture.send(check_era(ERA, MINUTE, &known, ReplicaConfirmation::NotNeeded, EraScope::Server));
    fixture.server.set_run("f".repeat(40));
    fixture.server.machine.change_replication(|it| it.history = "8".repeat(40));
    fixture.pauses_briefly(MINUTE, &known);
    fixture.now += 4 * SECOND;
    fixture.acquires("next").is_none()
}
