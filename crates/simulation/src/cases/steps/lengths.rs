//! Cases about the length of a recorded wait, and of the pause of a single server.

use super::{Case, ScriptFixture};
use crate::time::{SECOND, ms};
use redismutex_core::protocol::failover::{
    ERA, EraCall, EraScope, KnownHistory, ScriptForm, SingleServer,
};
use std::time::Duration;

pub(super) const CASES: &[(&str, Case)] = &[
    ("a recorded wait has another end than its client's", records_a_wait),
    ("a recorded wait has another end than the latest", extends_a_wait),
    ("a recorded wait hides a restart from a client that saw it", makes_a_wait_a_pause),
    ("a promoted server behind one address pauses for one lease only", outwaits_the_address),
];

const MINUTE: Duration = ms(60_000);

impl ScriptFixture {
    /// Runs `check_era.lua` as a new client of a primary that is young for `seconds` more.
    fn waits_for(&mut self, seconds: u64) {
        let young_wait = Some(Duration::from_secs(seconds));
        let call = EraCall { young_wait, ..EraCall::new(ERA, MINUTE, EraScope::Service) };
        self.send(call.command(ScriptForm::Source));
    }

    /// Runs `check_era.lua` as a client that has seen another server.
    fn returns(&mut self, scope: EraScope<'_>) {
        let known = KnownHistory { id: "0a", has_restarted: true };
        let call = EraCall { known, ..EraCall::new(ERA, MINUTE, scope) };
        self.send(call.command(ScriptForm::Source));
    }

    /// Whether the server begins to grant about `seconds` from now.
    fn grants_in(&mut self, seconds: u64) -> bool {
        self.now += (seconds - 2) * SECOND;
        let is_paused = self.acquires("next").is_none();
        self.now += 4 * SECOND;
        is_paused && self.acquires("next").is_some()
    }
}

fn records_a_wait(fixture: &mut ScriptFixture) -> bool {
    fixture.waits_for(11);
    fixture.grants_in(11)
}

fn extends_a_wait(fixture: &mut ScriptFixture) -> bool {
    [11, 31, 21].into_iter().for_each(|seconds| fixture.waits_for(seconds));
    fixture.grants_in(31)
}

fn makes_a_wait_a_pause(fixture: &mut ScriptFixture) -> bool {
    fixture.waits_for(11);
    fixture.returns(EraScope::Service);
    fixture.waits_for(11);
    fixture.grants_in(60)
}

fn outwaits_the_address(fixture: &mut ScriptFixture) -> bool {
    fixture.fails_over();
    fixture.returns(EraScope::SingleServer(SingleServer::default()));
    fixture.grants_in(70)
}
