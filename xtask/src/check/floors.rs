//! Checks that the parts of the core, the engine and the command line import only from those below.
//!
//! A part is a file or a folder directly in one of these. The tables in `architecture.md` are the
//! order.

mod paths;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::Path;

use crate::run::{self, Result, root};

const PAGE: &str = "docs/internals/architecture.md";
/// Tests may import from any part.
const TEST_MODULES: [&str; 3] = ["tests", "property_tests", "test_env"];

/// A module whose parts have an order.
struct Scope {
    /// The file of its crate's root.
    crate_root: &'static str,
    /// Its path in that crate.
    module: &'static [&'static str],
    /// The heading above its table in [`PAGE`].
    heading: &'static str,
}

const CORE: Scope = Scope {
    crate_root: "crates/redismutex-core/src/lib.rs",
    module: &[],
    heading: "## The floors of the core",
};
const ENGINE: Scope = Scope { module: &["engine"], heading: "## The floors of the engine", ..CORE };
const COMMAND_LINE: Scope = Scope {
    crate_root: "crates/redismutex-cli/src/main.rs",
    module: &[],
    heading: "## The floors of the command line",
};

/// The only import from above, as the importing module and the item. The field `Servers::flights`
/// has its reason.
const EXCEPTION: (&[&str], &[&str]) =
    (&["engine", "servers"], &["engine", "holding", "held_lock", "HeldLock"]);

/// The order of one [`Scope`].
pub(super) struct Floors {
    scope: Scope,
    /// The parts, lowest first.
    parts: Vec<String>,
    /// The full path of each name that the crate's root imports or re-exports.
    root_names: BTreeMap<String, Vec<String>>,
}

impl Floors {
    pub(super) fn read_all() -> Result<Vec<Self>> {
        let page = run::read_text(&root().join(PAGE))?;
        let read = |scope: Scope| {
            let crate_root = run::read_text(&root().join(scope.crate_root))?;
            Ok(Self::new(scope, &page, &crate_root))
        };
        [CORE, ENGINE, COMMAND_LINE].into_iter().map(read).collect()
    }

    fn new(scope: Scope, page: &str, crate_root: &str) -> Self {
        let section = page.lines().skip_while(|line| *line != scope.heading);
        let rows = section.skip_while(|it| !it.starts_with('|')).take_while(|it| !it.is_empty());
        let cells = rows.filter_map(|row| row.split('|').nth(2));
        let parts = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).map(Into::into);
        let root_names = paths::imported_by_root(crate_root).into_iter().map(|path| {
            (path.name.to_owned(), path.segments.into_iter().map(Into::into).collect())
        });
        Self { parts: parts.collect(), root_names: root_names.collect(), scope }
    }

    /// The line number and the remedy of each wrong import. `file` is relative to the repository.
    pub(super) fn faults(&self, file: &Path, text: &str) -> Vec<(usize, String)> {
        let Some(module) = self.module_of(file) else { return Vec::new() };
        let Some([own, ..]) = module.strip_prefix(self.scope.module) else { return Vec::new() };
        if module.iter().any(|name| TEST_MODULES.contains(name)) {
            return Vec::new();
        }
        if self.height(own).is_none() {
            return vec![(1, format!("give the part `{own}` a floor in {PAGE}"))];
        }
        let mut faults = Vec::new();
        for path in paths::named_by(&module, text) {
            let item = self.through_root(&path.segments);
            if (&module[..], &item[..]) != EXCEPTION {
                faults.extend(self.remedy(own, &item).map(|remedy| (path.line, remedy)));
            }
        }
        faults
    }

    /// The path of the module in `file`, if that is a Rust file of this crate.
    fn module_of<'a>(&self, file: &'a Path) -> Option<Vec<&'a str>> {
        let crate_root = Path::new(self.scope.crate_root);
        if file == crate_root {
            return Some(Vec::new());
        }
        let inside = file.strip_prefix(crate_root.parent()?).ok()?.to_str()?;
        Some(inside.strip_suffix(".rs")?.split('/').filter(|name| *name != "mod").collect())
    }

    /// Turns `Settings::default` into `settings::Settings::default`, if the root has that import.
    fn through_root<'a>(&'a self, path: &[&'a str]) -> Vec<&'a str> {
        // A module and a function may have the same name, and then the module is meant.
        let name = path.first().filter(|name| self.height(name).is_none());
        match name.and_then(|name| self.root_names.get(*name)) {
            Some(full) => {
                full.iter().map(String::as_str).chain(path[1..].iter().copied()).collect()
            }
            None => path.to_vec(),
        }
    }

    /// What to change, unless the part `own` may name `item`.
    fn remedy(&self, own: &str, item: &[&str]) -> Option<String> {
        let part = item.strip_prefix(self.scope.module)?.first().copied().unwrap_or_default();
        match self.height(part) {
            None => Some("import each name from the part that defines it".to_owned()),
            height if height > self.height(own) => {
                Some(format!("`{own}` imports `{part}` from above: move what it needs down"))
            }
            Some(_) => None,
        }
    }

    fn height(&self, part: &str) -> Option<usize> {
        self.parts.iter().position(|it| it == part)
    }
}
