//! Reads the manual, and compares JSON output with the fields that it lists.

use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;

pub(crate) fn guide() -> String {
    document("guides/command-line.md") + &document("reference/cli-json.md")
}

pub(crate) fn document(name: &str) -> String {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs").join(name);
    std::fs::read_to_string(file).unwrap()
}

/// The events in `text`, each of which has the fields that the guide promises. Equal neighbours
/// count once.
pub(crate) fn told(text: &str) -> Vec<String> {
    let mut told = Vec::new();
    for line in text.lines() {
        let object: Value = serde_json::from_str(line).unwrap();
        let event = object["event"].as_str().unwrap().to_owned();
        let mut found = BTreeSet::new();
        names(&object, &mut found);
        found.remove("event");
        assert_eq!(found, promised(&event), "{line}");
        told.push(event);
    }
    told.dedup();
    told
}

/// The names that stand in the guide's row for this event.
fn promised(event: &str) -> BTreeSet<String> {
    let guide = guide();
    let start = format!("| `{event}` | ");
    let row = guide.lines().find_map(|line| line.strip_prefix(&start));
    let row = row.unwrap_or_else(|| panic!("{event} is not in the guide"));
    // Commands, options and values stand there, too.
    let others = [
        ["ls", "inspect", "doctor", "once", "ok", "warning", "remedy", "--min-hold"],
        ["max_hold", "taken", "stopped", "not_renewed", "pause", "", "", ""],
    ];
    let names = row.split('`').skip(1).step_by(2).filter(|name| !others.concat().contains(name));
    names.map(str::to_owned).collect()
}

/// All names in the object, those of inner ones included, but for a last run and shares.
fn names(object: &Value, found: &mut BTreeSet<String>) {
    match object {
        Value::Object(fields) => {
            for (name, value) in fields {
                found.insert(name.clone());
                if name == "shares" {
                    let mut inner = BTreeSet::new();
                    names(value, &mut inner);
                    assert!(value.is_null() || inner == promised_of("shares"), "{inner:?}");
                } else if name != "last_run" {
                    names(value, found);
                } else if let Value::Object(run) = value {
                    assert_eq!(
                        run.keys().cloned().collect::<BTreeSet<_>>(),
                        promised_of("last_run")
                    );
                }
            }
        }
        Value::Array(items) => items.iter().for_each(|item| names(item, found)),
        _ => {}
    }
}

/// The names of the fields of `last_run` or `shares`, which several events have.
fn promised_of(object: &str) -> BTreeSet<String> {
    let guide = guide();
    let paragraph =
        guide.split("\n\n").find(|it| it.starts_with(&format!("`{object}` has the fields")));
    let names = paragraph.unwrap().split('`').skip(3).step_by(2).filter(|it| !it.starts_with('_'));
    names.map(str::to_owned).collect()
}
