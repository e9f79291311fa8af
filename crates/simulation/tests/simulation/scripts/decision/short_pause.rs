//! The rows of the table that decide whether a single server's pause is short.

use super::{BEGUN, ERA, State, THIS, UNRELATED, ago, current_source};
use crate::scripts::{SECOND, START};
use redismutex_testkit::SimulatedServer;

pub(super) const LOADED_KEYS: &str = "rdb_last_load_keys_loaded:5\r\n";

/// The kind of a pause, with the ms that it has left. A full pause has 1 ms more for rounding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pause {
    Short(i64),
    Full(i64),
}

/// A server that began a second ago, and a client that saw it restart.
fn restarted() -> State {
    let state = State::of("server").knew(&format!("{UNRELATED} restarted"));
    State { uptime: 2, ..state.more_args(&["short", ""]) }
}

fn reloaded() -> State {
    restarted().key("persistence", LOADED_KEYS)
}

/// The client has a grant with the fence 100, and `needed` is its last extension.
fn wrote(needed: &str) -> State {
    reloaded().more_args(&["grant", "100", "1", "lock", "shares", "token", needed])
}

fn kept_grant(needed: &str) -> State {
    wrote(needed).key("grant", "100 5 token")
}

pub(super) fn rows() -> Vec<(u32, State, Pause)> {
    use Pause::{Full, Short};
    let recorded =
        |over, longest| reloaded().key(ERA, format!("{THIS} {over} {} {longest} {BEGUN}", ago(1)));
    let ends_in = |ms| format!("5000@{}", START / 1000 + ms);
    vec![
        (19, reloaded().arg(7, "recorded"), Full(0)),
        (20, reloaded().arg(6, "whole"), Full(59_001)),
        (20, reloaded().knew(""), Full(0)),
        (21, wrote("0"), Full(59_001)),
        (21, wrote("0").key("grant", "99 5 other"), Full(59_001)),
        (21, kept_grant("5000").lease(4_000), Full(59_001)),
        (21, kept_grant(&ends_in(5_000)).lease(4_000), Full(59_001)),
        (21, kept_grant(&ends_in(1_000)).lease(1_000), Full(59_001)),
        (22, reloaded().record(THIS, 10, BEGUN), Full(50_001)),
        (23, recorded(START + 2 * SECOND, 60_000), Short(2_000)),
        (23, recorded(START + 2 * SECOND, 60_000).arg(6, "untold"), Short(2_000)),
        (24, recorded(START + SECOND - 1, 2_000), Short(3_000)),
        (25, reloaded().arg(6, "untold"), Full(59_001)),
        (25, reloaded().knew(THIS), Full(60_001)),
        (25, restarted(), Full(59_001)),
        (25, reloaded().promoted(), Full(60_001)),
        (26, reloaded().record(UNRELATED, 20, BEGUN), Full(59_001)),
        (27, State { uptime: 70, ..reloaded().arg(1, "90000") }, Short(0)),
        (28, reloaded(), Short(3_000)),
        (28, reloaded().arg(1, "2500"), Short(1_500)),
        (28, kept_grant("5000").lease(5_000), Short(3_000)),
        (28, kept_grant(&ends_in(4_000)).lease(4_000), Short(3_000)),
    ]
}

#[test]
fn each_row_holds() {
    let mut machine = SimulatedServer::new();
    let script = machine.load(&current_source());
    for (row, state, expected) in rows() {
        let (reply, _) = state.run(&machine, script);
        let left = reply.parts()[1].int().unwrap();
        let is_short = reply.parts().len() == 7;
        let pause = if is_short { Pause::Short(left) } else { Pause::Full(left) };
        assert_eq!(pause, expected, "row {row}: {state:#?}");
    }
}
