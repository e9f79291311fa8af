//! Checks the file lists of the packages for crates.io, and the features of those in the wheel.

use std::collections::BTreeSet;

use crate::run::{Result, cargo, quietly};

const PUBLISHED: &[&str] =
    &["redismutex-core", "redismutex-macros", "redismutex", "redismutex-tower", "redismutex-cli"];
/// The licences require these files in every package.
const NEEDED: &[&str] = &["LICENSE-APACHE", "LICENSE-MIT"];
/// Tests and benchmarks must not be packaged, because they depend on unpublished crates.
const UNWANTED: &[&str] = &["tests/", "benches/"];

pub(super) fn check() -> Result {
    for name in PUBLISHED {
        let list = quietly(cargo().args(["package", "--list", "--allow-dirty", "-p", name]))?;
        if let Some(fault) = fault(&list) {
            return Err(format!("the package {name} {fault}"));
        }
    }
    Ok(())
}

/// The wheel's extension and command line are two builds. A dependency whose features differ
/// between them would make `pip install` compile the library twice.
pub(super) fn check_wheel_features() -> Result {
    let dependencies = |package| -> Result<BTreeSet<String>> {
        let tree = ["tree", "--edges=no-dev", "--prefix=none", "--format={p}|{f}", "-p", package];
        Ok(quietly(cargo().args(tree))?.lines().map(|line| line.replace(" (*)", "")).collect())
    };
    let program = dependencies("redismutex-cli")?;
    let extension = dependencies("redismutex-python")?;
    for ours in extension.difference(&program) {
        if let Some(theirs) =
            program.iter().find(|it| it.split('|').next() == ours.split('|').next())
        {
            return Err(format!(
                "give both the same features: Python has {ours}, the CLI {theirs}"
            ));
        }
    }
    Ok(())
}

/// The first problem in `list`, which has one file name on each line.
fn fault(list: &str) -> Option<String> {
    if let Some(missing) = NEEDED.iter().find(|name| !list.lines().any(|file| file == **name)) {
        return Some(format!("lacks {missing}"));
    }
    let is_unwanted = |file: &&str| UNWANTED.iter().any(|dir| file.starts_with(dir));
    list.lines().find(is_unwanted).map(|file| format!("holds {file}: exclude it"))
}

#[cfg(test)]
mod tests {
    use super::fault;

    #[test]
    fn package_has_licences_and_no_tests() {
        let good = "Cargo.toml\nLICENSE-APACHE\nLICENSE-MIT\nsrc/lib.rs";
        assert_eq!(fault(good), None);
        assert_eq!(fault("LICENSE-APACHE").as_deref(), Some("lacks LICENSE-MIT"));
        assert!(fault(&format!("{good}\ntests/a.rs")).is_some_and(|it| it.contains("tests/a.rs")));
    }
}
