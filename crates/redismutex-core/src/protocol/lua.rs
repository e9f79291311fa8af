//! Assembles a script from its file and the parts that it includes.
//!
//! A server runs a script from its first line at every call, and allocates each function whose
//! definition it passes. So shared code is included as text, in the branch that needs it.
//!
//! Scripts run in Lua 5.1 and 5.4, and pass only strings to commands: Redis 7.2.0 to 7.2.4 format
//! the number 100000000 as `1e+8`, which no command accepts as an integer.

/// Begins a line that is replaced by the file that it names.
const INCLUDE: &str = "--#include ";

/// Whether a script checks, before it grants, that the server has forgotten no grants.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Gate {
    On,
    Off,
}

/// The text of a script with all its parts.
pub(super) fn assemble(file: &str, gate: Gate) -> String {
    let mut script = String::new();
    for line in file.split_inclusive('\n') {
        match line.trim().strip_prefix(INCLUDE) {
            Some("gate.lua") if gate == Gate::Off => {}
            Some(name) => script += &assemble(part(name), gate),
            None => script += line,
        }
    }
    script
}

fn part(name: &str) -> &'static str {
    match name {
        "acquire.lua" => include_str!("../mutex/acquire.lua"),
        "channel.lua" => include_str!("../mutex/parts/channel.lua"),
        "clock.lua" => include_str!("../mutex/parts/clock.lua"),
        "era.lua" => include_str!("../mutex/parts/era.lua"),
        "fence.lua" => include_str!("../mutex/parts/fence.lua"),
        "gate.lua" => include_str!("../mutex/parts/gate.lua"),
        "hand_to.lua" => include_str!("../mutex/parts/hand_to.lua"),
        "hint_all.lua" => include_str!("../mutex/parts/hint_all.lua"),
        "hint_first.lua" => include_str!("../mutex/parts/hint_first.lua"),
        "keys.lua" => include_str!("../mutex/parts/keys.lua"),
        "listener.lua" => include_str!("../mutex/parts/listener.lua"),
        "place.lua" => include_str!("../mutex/parts/place.lua"),
        "role.lua" => include_str!("../mutex/parts/role.lua"),
        "take_over.lua" => include_str!("../mutex/parts/take_over.lua"),
        "waiters.lua" => include_str!("../mutex/parts/waiters.lua"),
        _ => unreachable!("a script includes {name}, which is not listed here"),
    }
}
