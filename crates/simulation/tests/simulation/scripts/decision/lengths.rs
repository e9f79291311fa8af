//! The rows of the table that decide when the pause of a single server or a recorded wait ends.

use super::{
    BEGUN, ERA, LINEAGE, PREVIOUS, PRISTINE, RUN, State, THIS, UNRELATED, ago, current_source,
};
use crate::scripts::{SECOND, START};
use redismutex_testkit::SimulatedServer;

/// A single server that began 40 s ago, and a client that saw it restart.
fn restarted() -> State {
    let state = State::of("server").knew(&format!("{UNRELATED} restarted"));
    State { uptime: 41, ..state.more_args(&["single", "", ""]) }
}

/// A primary whose recorded wait has `seconds` left.
fn waiting(seconds: u64) -> State {
    let since = START + seconds * SECOND - 60 * SECOND - 1;
    let over = since + 60_001_000;
    State::of("service").key(ERA, format!("{THIS} {over} {since} 60000 {BEGUN}"))
}

/// A promoted server that has freed its backlog, and so has no `master_replid2`. Its pause has 5 s
/// of the added 10 s left, and was last recorded under `history`.
fn without_backlog(history: &str) -> State {
    let since = START - 65 * SECOND;
    let over = since + 70_001_000;
    let state = State::of("server").knew(history).more_args(&["single", "", ""]);
    let state = state.key(LINEAGE, format!("{history} {RUN} - - - - - - - "));
    state.key(ERA, format!("{history} {over} {since} 60000 {BEGUN}"))
}

/// A promoted primary whose hash has a lease of 90 s and the age `age_s`, and a client with `keys`.
fn declared(age_s: i64, keys: &str) -> State {
    let state = State::of("service").promoted().knew(PREVIOUS).more_args(&["", "", keys]);
    State { leases: vec![("born", ago(age_s)), ("greatest", "90 job".into())], ..state }
}

/// The row, a state, and the ms that its pause must have left. A pause for lost grants has 1 ms
/// more for rounding.
pub(super) fn rows() -> Vec<(u32, State, i64)> {
    let young =
        |state: State, ms: u64| State { uptime: 0, ..state.more_args(&[&format!("young={ms}")]) };
    let new = || State::of("service");
    let short_pause = format!("{THIS} {} {} 60000 {BEGUN}", ago(7), ago(10));
    vec![
        (1, restarted().key(ERA, short_pause), 50_001),
        (6, waiting(5).knew(UNRELATED), 60_001),
        (13, restarted(), 20_001),
        (13, restarted().arg(7, "45000"), 20_001),
        (13, restarted().arg(7, "5000"), 55_001),
        (19, restarted().arg(8, "recorded"), 0),
        (19, restarted().arg(8, "recorded").record(THIS, 10, BEGUN), 50_001),
        (20, young(new().record(THIS, 55, BEGUN), 31_000), 5_001),
        (20, young(new().knew(UNRELATED), 3_000), 60_001),
        (21, young(new(), 31_000), 31_000),
        (21, young(new(), 31_900), 31_000),
        (21, young(new().record(THIS, 10, PRISTINE), 31_000), 31_000),
        (21, young(waiting(5), 31_000), 31_000),
        (21, young(waiting(31), 5_000), 31_000),
        (21, waiting(5).arg(1, "90000"), 5_000),
        (21, State { uptime: 61, ..young(new(), 31_000) }, 0),
        (21, young(new(), 61_000), 60_000),
        (22, restarted().promoted(), 70_001),
        (22, restarted().promoted().record(THIS, 65, BEGUN), 5_001),
        (22, without_backlog(PREVIOUS), 5_001),
        (22, without_backlog(THIS), 5_001),
        (23, declared(70, "keys=early"), 90_001),
        (23, declared(69, "keys=early"), 60_001),
        (23, declared(70, "keys=never"), 60_001),
        (15, new().promoted().knew(PREVIOUS), 60_001),
    ]
}

#[test]
fn each_row_holds() {
    let mut machine = SimulatedServer::new();
    let script = machine.load(&current_source());
    for (row, state, left_ms) in rows() {
        let (reply, _) = state.run(&machine, script);
        assert_eq!(reply.parts()[1].int(), Some(left_ms), "row {row}: {state:#?}");
    }
}
