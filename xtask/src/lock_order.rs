//! The check of the order of our mutexes: on in the builds of the tests, and off in all others.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::run::{self, Result, cargo};

/// Rust's tests get this feature from their dev-dependencies. Other builds have to name it.
pub(crate) const FEATURE: &str = "--features=redismutex-core/check-lock-order";
const REPORT_FILE_VARIABLE: &str = "LOCK_ORDER_REPORTS";

/// The violations of all processes of a test command, including those whose abort no test notices.
pub(crate) struct Reports(PathBuf);

impl Reports {
    pub(crate) fn collect(tests: &mut Command, directory: &Path) -> Result<Self> {
        let file = directory.join("lock-order.txt");
        run::write(&file, "")?;
        // Some tests run programs as another user.
        fs::set_permissions(&file, fs::Permissions::from_mode(0o666))
            .map_err(|error| format!("{}: {error}", file.display()))?;
        tests.env(REPORT_FILE_VARIABLE, &file);
        Ok(Self(file))
    }

    pub(crate) fn text(&self) -> Result<String> {
        run::read_text(&self.0)
    }
}

/// Fails if the extension of the installed Python `package` was built without the check.
pub(crate) fn require_in(package: &Path) -> Result {
    let mut grep = run::program("grep");
    grep.args(["-rqF", "--include=_core*.so", REPORT_FILE_VARIABLE]).arg(package);
    run::run(&mut grep).map_err(|_| format!("the tests need an extension with {FEATURE}"))
}

/// Fails if `cargo build` would enable the check. It unites the features of the whole workspace.
pub(crate) fn check_users_builds() -> Result {
    let tree = ["tree", "--workspace", "--edges=no-dev", "--format={f}"];
    if run::quietly(cargo().args(tree))?.contains("check-lock-order") {
        return Err("only a dev-dependency may enable the feature check-lock-order".to_owned());
    }
    Ok(())
}

/// The lines of a product's `file` that name the standard `Mutex`, which the check cannot see.
pub(crate) fn unranked_mutexes(file: &Path, text: &str) -> Vec<usize> {
    let name = file.to_string_lossy();
    let is_product = name.starts_with("crates/redismutex") || name.starts_with("python/");
    if !is_product || !name.contains("/src/") || name.ends_with("tests.rs") {
        return Vec::new();
    }
    let names_mutex = |line: &str| {
        let (_, path) = line.split_once("std::sync::").unwrap_or_default();
        path.split(|c: char| !c.is_alphanumeric()).any(|word| word == "Mutex")
    };
    let code = text.lines().zip(1..).filter(|(line, _)| !line.trim_start().starts_with("//"));
    code.filter(|(line, _)| names_mutex(line)).map(|(_, number)| number).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_product_needs_ranks() {
        let text = "use std::sync::{Arc, Mutex};\nuse crate::sync::Mutex;\n\
                    /// use std::sync::Mutex;\nstruct A(std::sync::Arc<RedisMutex>);";
        assert_eq!(unranked_mutexes(Path::new("python/src/lib.rs"), text), [1]);
        assert!(unranked_mutexes(Path::new("crates/redismutex/tests/tls.rs"), text).is_empty());
    }
}
