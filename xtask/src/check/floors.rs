//! Checks that the parts of the engine import only from those below them.
//!
//! A part is a file or a folder directly in `engine/`. The table in `architecture.md` is the order.

use std::path::Path;

pub(super) const ENGINE: &str = "crates/redismutex-core/src/engine";
pub(super) const PAGE: &str = "docs/internals/architecture.md";
const HEADING: &str = "## The floors of the engine";

/// The only import from above. The field `Servers::flights` has its reason.
const EXCEPTION: (&str, &str) =
    ("servers/mod.rs", "use crate::engine::holding::held_lock::HeldLock;");

/// The parts, lowest first.
pub(super) struct Floors(Vec<String>);

impl Floors {
    pub(super) fn of_page(page: &str) -> Self {
        let section = page.lines().skip_while(|line| *line != HEADING);
        let rows = section.skip_while(|it| !it.starts_with('|')).take_while(|it| !it.is_empty());
        let cells = rows.filter_map(|row| row.split('|').nth(2));
        Self(cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).map(Into::into).collect())
    }

    /// The line number and the remedy of each wrong import. `file` is relative to [`ENGINE`].
    pub(super) fn faults(&self, file: &Path, text: &str) -> Vec<(usize, String)> {
        let module = file.with_extension("");
        let steps: Vec<_> = module.iter().filter_map(|it| it.to_str()).collect();
        let steps = steps.strip_suffix(&["mod"]).unwrap_or(&steps);
        let is_test = steps.iter().any(|step| ["tests", "test_env"].contains(step));
        let Some(own) = steps.first().filter(|_| !is_test) else { return Vec::new() };
        let Some(height) = self.height(own) else {
            return vec![(1, format!("give the part `{own}` a floor in {PAGE}"))];
        };
        let remedy = |name: &str| match self.height(name) {
            None => Some("import each name from the part that defines it".to_owned()),
            Some(other) if other > height => {
                Some(format!("`{own}` imports `{name}` from above: move what it needs down"))
            }
            Some(_) => None,
        };
        let before_tests = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        let is_exception = |line| file == Path::new(EXCEPTION.0) && line == EXCEPTION.1;
        let lines = before_tests.lines().zip(1..).filter(|(line, _)| !is_exception(*line));
        let names = lines.flat_map(|(line, at)| {
            names_in_engine(line, steps.len()).into_iter().map(move |name| (at, name))
        });
        names.filter_map(|(at, name)| Some((at, remedy(name)?))).collect()
    }

    fn height(&self, part: &str) -> Option<usize> {
        self.0.iter().position(|it| it == part)
    }
}

/// What the code of `line` takes from the module `engine`, in a module `depth` levels below it.
/// A group in braces gives an empty name.
fn names_in_engine(line: &str, depth: usize) -> Vec<&str> {
    let code = line.split("//").next().unwrap_or_default();
    let by_super = "super::".repeat(depth);
    let paths = code.split("engine::").skip(1).chain(code.split(&by_super).skip(1));
    let is_separator = |sign: char| !sign.is_alphanumeric() && sign != '_';
    paths.filter_map(|path| path.split(is_separator).next()).collect()
}

#[cfg(test)]
mod tests {
    use super::{Floors, HEADING};

    #[test]
    fn imports_go_down_and_name_their_part() {
        let table = "| floor | parts | |\n|-|-|-|\n| 1 | `low`, `own` | `text` |\n| 2 | `high` | |";
        let floors = Floors::of_page(&format!("{HEADING}\n\nText.\n\n{table}\n\n| 3 | `new` |"));
        for (file, line, is_wrong) in [
            ("own.rs", "use crate::engine::low::Name;", false),
            ("own.rs", "/// [`Name`](crate::engine::high::Name)", false),
            ("own/inner.rs", "use super::Name;", false),
            ("own/tests.rs", "use crate::engine::high::Name;", false),
            ("own.rs", "use crate::engine::high::Name;", true),
            ("low.rs", "use crate::engine::own::Name;", true),
            ("own.rs", "use crate::engine::Name;", true),
            ("own.rs", "use crate::{engine::{low, high}};", true),
            ("own/mod.rs", "use super::Name;", true),
            ("own/inner.rs", "let it = super::super::high::call();", true),
            ("new.rs", "", true),
        ] {
            assert_eq!(!floors.faults(file.as_ref(), line).is_empty(), is_wrong, "{file}: {line}");
        }
    }
}
