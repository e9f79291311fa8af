//! The Lua scripts of the last release, which `compat/` keeps, and their assembler.
//!
//! The assembler shares no code with the core's, so that a change there cannot alter the copy.

/// Each Lua file of the release has a line `--#file <name>`, and then its text.
const FILES: &str = include_str!("../../../compat/scripts/released.lua");

/// The placeholders in the release's scripts, and their values.
const CONSTANTS: [(&str, &str); 5] = [
    ("$FENCE_RETENTION_MS", "600000"),
    ("$QUEUE_ENTRY", "^(%d+) (%d+) (%d+) (%S+) (%d+) "),
    ("$GRANT_RECORD", "^(%d+) (%d+) "),
    ("'$ADDRESS_MOVE_MS'", "10000"),
    ("$YOUNG_WAIT_SUFFIX", "999999"),
];

/// The last release's code of a script such as `share/acquire.lua`, with or without its failover
/// check. Panics if the release has no such script.
#[must_use]
pub fn released_script(name: &str, has_gate: bool) -> String {
    let source = expand(name, has_gate, 0, &mut Vec::new());
    CONSTANTS.iter().fold(source, |source, (name, value)| source.replace(name, value))
}

/// `scope` has the visible parts, each with the indentation of its block.
fn expand(name: &str, has_gate: bool, indent: usize, scope: &mut Vec<(usize, &str)>) -> String {
    let text = file(if name == "gate.lua" && !has_gate { "no_gate.lua" } else { name });
    let mut source = String::new();
    for line in text.lines().filter(|line| !line.is_empty()) {
        let code = line.trim_start();
        let indent = indent + line.len() - code.len();
        scope.retain(|(block, _)| *block <= indent);
        if let Some(part) = code.strip_prefix("--#include ") {
            if scope.iter().all(|(_, visible)| *visible != part) {
                scope.push((indent, part));
                source += &expand(part, has_gate, indent, scope);
            }
        } else if let Some(script) = code.strip_prefix("--#script ") {
            source += &expand(script, has_gate, 0, &mut Vec::new());
        } else if !code.starts_with("--") {
            source.extend([line, "\n"]);
        } else {
            assert!(!code.starts_with("--#"), "{name} needs a rule for {code}");
        }
    }
    source
}

fn file(name: &str) -> &'static str {
    let find = |folder: &str| {
        let head = format!("{folder}{name}\n");
        FILES.split("--#file ").find_map(|entry| entry.strip_prefix(&head))
    };
    // An `--#include` line names the parts of shares and flights without their folder.
    let text = ["", "share/", "flight/"].into_iter().find_map(find);
    text.unwrap_or_else(|| panic!("the last release has no {name}"))
}
