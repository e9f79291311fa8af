use super::{COMMAND_LINE, CORE, ENGINE, Floors, Scope};
use std::path::Path;

const TABLE: &str = "| floor | parts | |\n|-|-|-|\n| 1 | `low`, `own`, `servers` | `text` |\n\
                     | 2 | `high`, `holding` | |";
const CRATE_ROOT: &str = "mod low;\npub use low::Low;\npub use high::{\n    High,\n    \
                          inner::Deep as Renamed,\n};\npub use high::all::*;\n\
                          pub use engine::high::Lease;\nfn helper() { use low::High; }";

/// The faults of `text` as the file `file`, which is relative to the crate's `src`.
fn faults(scope: Scope, file: &str, text: &str) -> Vec<(usize, String)> {
    let page = format!("| 1 | `new` |\n\n{}\n\nText.\n\n{TABLE}\n\n| 3 | `new` |", scope.heading);
    let file = Path::new(scope.crate_root).with_file_name(file);
    Floors::new(scope, &page, CRATE_ROOT).faults(&file, text)
}

#[test]
fn imports_go_down_in_a_crate() {
    for (file, text, is_wrong) in [
        ("own.rs", "use crate::low::Name;", false),
        ("own.rs", "use crate::{Low, own::Name};", false),
        ("own.rs", "pub(crate) fn call() {}", false),
        ("own/inner.rs", "use super::*;", false),
        ("own/tests.rs", "use crate::high::Name;", false),
        ("own/script.lua", "crate::high", false),
        ("high.rs", "use crate::{High, Low};", false),
        ("own.rs", "use crate::high::Name;", true),
        ("low.rs", "use crate::own::Name;", true),
        ("own.rs", "use crate::{low, high};", true),
        ("own.rs", "use crate::High;", true),
        ("own.rs", "use crate::Renamed;", true),
        ("own.rs", "let it = crate::High::default();", true),
        ("own.rs", "use crate::FromTheGlob;", true),
        ("own.rs", "crate::helper();", true),
        ("own.rs", "use crate::*;", true),
        ("own/mod.rs", "use super::High;", true),
        ("own/inner.rs", "use super::{Name, super::high};", true),
        ("new.rs", "", true),
    ] {
        for scope in [CORE, COMMAND_LINE] {
            assert_eq!(!faults(scope, file, text).is_empty(), is_wrong, "{file}: {text}");
        }
    }
}

#[test]
fn imports_go_down_in_the_engine_and_name_their_part() {
    let held_lock = "use crate::engine::holding::held_lock::HeldLock;";
    for (file, text, is_wrong) in [
        ("engine/own.rs", "use crate::engine::low::Name;", false),
        ("engine/own.rs", "use crate::{High, high::Name};", false),
        ("engine/own.rs", "pub(in crate::engine) fn call() {}", false),
        ("engine/mod.rs", "use crate::engine::high::Name;", false),
        ("engine/servers/mod.rs", held_lock, false),
        ("engine/servers/other.rs", held_lock, true),
        ("engine/own.rs", "use crate::engine::high::Name;", true),
        ("engine/own.rs", "use crate::engine::Name;", true),
        ("engine/own.rs", "use crate::engine;", true),
        ("engine/own.rs", "use crate::Lease;", true),
        ("engine/own.rs", "use crate::{engine::{low, high}};", true),
        ("engine/own/mod.rs", "use super::Name;", true),
        ("engine/own/inner.rs", "let it = super::super::high::call();", true),
        ("engine/new.rs", "", true),
    ] {
        assert_eq!(!faults(ENGINE, file, text).is_empty(), is_wrong, "{file}: {text}");
    }
}

#[test]
fn fault_names_the_line_and_the_part_behind_a_re_export() {
    let found = faults(CORE, "own.rs", "use crate::{\n    Low,\n    High,\n};");
    assert_eq!(found, [(3, "`own` imports `high` from above: move what it needs down".into())]);
}

#[test]
fn code_after_comments_literals_and_inline_modules_is_checked() {
    for harmless in [
        "/// [`Name`](crate::high::Name)",
        "/* crate::high */",
        r#"let it = "redis://host \" crate::high";"#,
        r##"let it = r#"a " crate::high \"#;"##,
        r#"let it = ['"', '\'', '…'];"#,
        "fn call<'a>(it: &'a str) {}",
        "mod inner { fn call() {} use super::Name; }",
        "#[cfg(test)] mod tests { fn call() {} use crate::high::Name; }",
    ] {
        let found = faults(CORE, "own.rs", &format!("{harmless}\nuse super::high;\n\"'\""));
        let lines: Vec<_> = found.iter().map(|(line, _)| *line).collect();
        assert_eq!(lines, [2], "{harmless}");
    }
}
