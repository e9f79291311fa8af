//! Cases about a run of `once` whose start the server has lost.

use super::{Case, ScriptFixture};
use crate::world::message::{Call, value};
use redismutex_core::engine::CallMode;
use redismutex_core::protocol::{
    AfterRecord, BeginReply, BegunRun, Command, DuePeriod, Request, Script, Turn,
};
use std::sync::Arc;
use std::time::Duration;

pub(super) const CASES: &[(&str, Case)] = &[
    ("a finished run is repeated", restores_over_an_earlier_record),
    ("a host without the lock records a run", restores_only_under_the_lock),
    ("a restored run replaces what others have done", keeps_later_runs_and_successes),
];

/// A period without an end, and the start of an earlier and a later one.
const DUE: DuePeriod = DuePeriod { since_ms: 2_000, next_ms: 1 << 50 };
const EARLIER: u64 = 1_000;
const LATER: u64 = 3_000;

impl ScriptFixture {
    /// Ends the second attempt of "first" with `exit_code`, while the server has this `record` of
    /// another host: its period, attempt and exit code. Returns what the last release reads.
    fn ends_run_over(&mut self, record: Option<(u64, u32, u8)>, exit_code: u8) -> BeginReply {
        let last = self.keys.last().to_vec();
        self.send(match record {
            Some((due, tries, code)) => {
                let record = format!("{due} {due} {due} {tries} {code} 5 otherthere");
                vec![b"SET".to_vec(), last, record.into_bytes()]
            }
            None => vec![b"PEXPIRE".to_vec(), last, b"0".to_vec()],
        });
        let run = Some(Arc::new(BegunRun {
            due: DUE,
            started_ms: 1,
            tries: 2,
            label: "".into(),
            is_lasting: false,
        }));
        let then = AfterRecord::Hold;
        let end = Command::OnceEnd { token: "first".into(), exit_code: Some(exit_code), run, then };
        self.run(Script::OnceEnd, end);
        let (token, label, retry_delay) = ("".into(), "".into(), Duration::ZERO);
        let command =
            Command::OnceBegin { token, label, due: DUE, tries: 3, retry_delay, is_lasting: false };
        let request = Request { keys: self.keys.clone(), command };
        let read = Call::Script { script: Script::OnceBegin, mode: CallMode::InFull, request };
        let reply = value(self.server.run_released(&read));
        reply.and_then(|it| BeginReply::parse(&it)).expect("the script answers")
    }
}

fn is_restored(read: &BeginReply) -> bool {
    read.last.as_ref().is_some_and(|last| last.token == "first" && last.tries == 2)
}

fn restores_over_an_earlier_record(fixture: &mut ScriptFixture) -> bool {
    fixture.begins();
    [None, Some((EARLIER, 3, 0)), Some((DUE.since_ms, 1, 1))].into_iter().all(|record| {
        let [success, failure] = [0, 1].map(|code| fixture.ends_run_over(record, code));
        (success.turn, failure.turn) == (Turn::Done, Turn::Wait) && is_restored(&success)
    })
}

fn restores_only_under_the_lock(fixture: &mut ScriptFixture) -> bool {
    fixture.begins();
    fixture.releases("first") && fixture.ends_run_over(None, 0).last.is_none()
}

fn keeps_later_runs_and_successes(fixture: &mut ScriptFixture) -> bool {
    fixture.begins();
    let records = [(LATER, 1, 0), (DUE.since_ms, 2, 1), (DUE.since_ms, 1, 0)];
    records.into_iter().all(|record| !is_restored(&fixture.ends_run_over(Some(record), 1)))
}
