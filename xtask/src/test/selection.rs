//! The tests that `cargo xtask slow stress` repeats instead of the main ones, by their source
//! files.

use std::path::Path;

use super::binaries::TestBinary;
use crate::run::{self, Result, program, root};

/// A source file, relative to the workspace, and a part of its tests' names.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Selector {
    file: String,
    name: String,
}

impl Selector {
    /// Reads `FILE` or `FILE::NAME`.
    pub(super) fn parse(text: &str) -> Result<Self> {
        let (file, name) = text.split_once("::").unwrap_or((text, ""));
        if !root().join(file).is_file() {
            return Err(format!("there is no file {file}: give its path in the workspace"));
        }
        Ok(Self { file: file.trim_start_matches("./").to_owned(), name: name.to_owned() })
    }

    /// The files with tests that differ from those of `commit`, or that Git does not know yet.
    pub(super) fn changed_since(commit: &str) -> Result<Vec<Self>> {
        let git = |args: &[&str]| run::quietly(program("git").args(args));
        let files = git(&["diff", "--name-only", "--diff-filter=d", commit, "--"])?
            + &git(&["ls-files", "--others", "--exclude-standard"])?;
        let selectors = files.lines().map(Self::parse).collect::<Result<Vec<_>>>()?;
        Ok(selectors.into_iter().filter(|it| it.is_pytest() || it.is_rust()).collect())
    }

    pub(super) fn file(&self) -> &str {
        &self.file
    }

    pub(super) fn is_pytest(&self) -> bool {
        let name = self.file.rsplit('/').next().unwrap_or_default();
        self.file.starts_with("python/tests/") && name.starts_with("test_") && name.ends_with(".py")
    }

    pub(super) fn is_rust(&self) -> bool {
        self.file.ends_with(".rs")
    }

    pub(super) fn pytest_argument(&self) -> String {
        if self.name.is_empty() { self.file.clone() } else { [&*self.file, &self.name].join("::") }
    }

    pub(super) fn selects(&self, binary: &TestBinary, test: &str) -> bool {
        let file = root().join(&self.file);
        let Ok(file) = file.strip_prefix(&binary.package) else { return false };
        let target = if binary.is_unit { None } else { Some(&*binary.name) };
        self.is_rust() && test.contains(&self.name) && defines(file, target, test)
    }
}

/// Whether a package's `file` defines `test`. `target` is `None` for unit tests. A macro may put a
/// module below another, as for each topology, or put one of its own below each test.
fn defines(file: &Path, target: Option<&str>, test: &str) -> bool {
    let file = file.with_extension("");
    let parts: Vec<_> = file.iter().filter_map(|part| part.to_str()).collect();
    let modules = match (target, &*parts) {
        (None, ["src", modules @ ..]) => modules,
        (Some(target), ["tests", name, modules @ ..]) if *name == target => modules,
        _ => return false,
    };
    let modules = match modules {
        [parents @ .., "main" | "lib" | "mod"] => parents,
        _ => modules,
    };
    let path: String = modules.iter().flat_map(|module| [module, "::"]).collect();
    format!("::{test}").contains(&format!("::{path}"))
}

#[cfg(test)]
mod tests {
    use super::defines;

    #[test]
    fn file_defines_the_tests_of_its_module() {
        for (file, target, test, expected) in [
            ("tests/contract/queue.rs", Some("contract"), "cluster::queue::order", true),
            ("tests/contract/queue.rs", Some("contract"), "cluster::subqueue::order", false),
            ("tests/contract/queue.rs", Some("faults"), "queue::order", false),
            ("tests/faults/limits/mod.rs", Some("faults"), "limits::deadlines::near", true),
            ("tests/hygiene/main.rs", Some("hygiene"), "thousands", true),
            ("tests/leaks.rs", Some("leaks"), "threads", true),
            ("src/net/url/tests.rs", None, "net::url::tests::empty", true),
            ("src/net/url/tests.rs", Some("net"), "url::tests::empty", false),
        ] {
            assert_eq!(defines(file.as_ref(), target, test), expected, "{file}, {test}");
        }
    }
}
