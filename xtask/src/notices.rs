//! `cargo xtask notices`: writes the licences of the crates in our programs, with cargo-about.
//!
//! cargo-about takes minutes to compile, so the gate only compares the crates that the file lists
//! with those that Cargo links. That is enough, because a published crate never changes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use crate::run::{self, Result, cargo, program, quietly, root};

pub(crate) const FILE: &str = "THIRD-PARTY-NOTICES";

const TOOL: &str = "cargo-about@0.9.3";
const SETTINGS: &str = "xtask/src/notices/about.toml";
/// Prints [`RECORD_START`], a line with a crate, and one of that crate's licences.
const TEMPLATE: &str = "xtask/src/notices/records.hbs";
const RECORD_START: &str = "<record>";

/// The command line and the Python extension.
const MANIFESTS: [&str; 2] = ["crates/redismutex-cli/Cargo.toml", "python/Cargo.toml"];
/// The platforms that the workflows publish for.
const TARGETS: [&str; 7] = [
    "--target=aarch64-apple-darwin",
    "--target=aarch64-unknown-linux-gnu",
    "--target=aarch64-unknown-linux-musl",
    "--target=x86_64-apple-darwin",
    "--target=x86_64-pc-windows-msvc",
    "--target=x86_64-unknown-linux-gnu",
    "--target=x86_64-unknown-linux-musl",
];

const HEAD: &str = "Third-party notices

The command line and the Python extension of redismutex contain code from the libraries below. Some
are used on only one platform. The source of each crate is on https://crates.io.

`cargo xtask notices` generates this file with cargo-about.
";
/// The toolchain links these statically, so Cargo does not list them.
const TOOLCHAIN_LIBRARIES: [(&str, &str); 2] = [
    ("Rust's standard library", include_str!("notices/rust.txt")),
    ("musl, in the static program for Linux", include_str!("notices/musl.txt")),
];
const CRATE_LABEL: &str = "Crate: ";
/// cargo-about prints these in place of the authors if it finds no licence file.
const PLACEHOLDERS: [&str; 2] = ["<copyright holders>", "<owner>"];

/// Names with versions, such as `ring v0.17.14`.
type Crates = BTreeSet<String>;

pub(crate) fn command() -> Result {
    let tool = install_tool()?;
    let records: Result<String> = MANIFESTS.iter().map(|it| find_licences(&tool, it)).collect();
    run::write(&root().join(FILE), render(&records?, &linked_crates()?)?)?;
    check()
}

/// Fails unless the file lists exactly the crates that are linked.
pub(crate) fn check() -> Result {
    compare(&run::read_text(&root().join(FILE))?, &linked_crates()?)
}

fn install_tool() -> Result<PathBuf> {
    let directory = root().join("target/tools/cargo-about");
    let options = ["--locked", "--debug", "--features=cli"];
    // The crate spdx compares the texts, which is slow without optimization.
    let profile = "--config=profile.dev.package.spdx.opt-level=2";
    run::run(cargo().args(["install", TOOL, profile, "--root"]).arg(&directory).args(options))?;
    Ok(directory.join("bin/cargo-about"))
}

fn find_licences(tool: &Path, manifest: &str) -> Result<String> {
    // With `--frozen`, the texts come only from the crates, which must be downloaded first.
    quietly(cargo().args(["fetch", "--locked"]))?;
    let mut generate = program(tool);
    generate.args(["generate", "--frozen", "--fail", "--config", SETTINGS]).args(TARGETS);
    generate.args(["--manifest-path", manifest, TEMPLATE]);
    let (succeeded, records) = run::capture_stdout(&mut generate)?;
    if succeeded { Ok(records) } else { Err(format!("cargo-about failed for {manifest} (above)")) }
}

fn linked_crates() -> Result<Crates> {
    let mut crates = Crates::new();
    for manifest in MANIFESTS {
        let mut tree = cargo();
        tree.args(["tree", "--locked", "--color=never", "--prefix=none"]).args(TARGETS);
        tree.args(["--edges=normal,no-proc-macro", "--manifest-path", manifest]);
        let lines = quietly(&mut tree)?.replace(" (*)", "");
        let is_third_party = |line: &&str| !line.is_empty() && !line.starts_with("redismutex");
        crates.extend(lines.lines().filter(is_third_party).map(str::to_owned));
    }
    Ok(crates)
}

/// Each text once, below the `linked` crates that have it. The records also cover our own crates,
/// macros, and the features that only tests enable.
fn render(records: &str, linked: &Crates) -> Result<String> {
    let mut users = BTreeMap::<String, BTreeSet<&str>>::new();
    let records = records.split(RECORD_START).filter_map(|record| record.split_once('\n'));
    for (name, licence) in records.filter(|(name, _)| linked.contains(*name)) {
        if PLACEHOLDERS.iter().any(|placeholder| licence.contains(placeholder)) {
            return Err(format!("{name} has no known licence file: clarify it in {SETTINGS}"));
        }
        let lines: Vec<_> = licence.trim().lines().map(str::trim_end).collect();
        users.entry(lines.join("\n")).or_default().insert(name);
    }
    let mut text = preamble();
    for (licence, names) in users {
        text += &rule();
        text.extend(names.iter().map(|name| format!("{CRATE_LABEL}{name}\n")));
        text += &format!("Licence: {licence}\n");
    }
    Ok(text)
}

/// The part of the file that does not depend on the crates.
fn preamble() -> String {
    let section = |(name, licence)| format!("{}Library: {name}\n\n{licence}", rule());
    HEAD.to_owned() + &TOOLCHAIN_LIBRARIES.map(section).concat()
}

fn rule() -> String {
    format!("\n{}\n", "=".repeat(80))
}

fn compare(notices: &str, linked: &Crates) -> Result {
    if !notices.starts_with(&preamble()) {
        return Err(format!("{FILE} lacks the toolchain's libraries: run `cargo xtask notices`"));
    }
    let listed = notices.lines().filter_map(|line| line.strip_prefix(CRATE_LABEL));
    let listed: Crates = listed.map(str::to_owned).collect();
    let changed: Vec<_> = listed.symmetric_difference(linked).map(String::as_str).collect();
    if changed.is_empty() {
        return Ok(());
    }
    Err(format!("{FILE} is out of date for {}: run `cargo xtask notices`", changed.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::{Crates, compare, render};

    const RECORDS: &str = "<record>a v1\nMIT\r\n<record>b v1\nMIT\n\n<record>unused v1\nISC\n";

    fn crates(names: &str) -> Crates {
        names.split(", ").map(str::to_owned).collect()
    }

    #[test]
    fn notices_are_out_of_date_when_a_crate_comes_goes_or_changes() {
        let notices = render(RECORDS, &crates("a v1, b v1")).unwrap();
        assert!(notices.ends_with("=\nCrate: a v1\nCrate: b v1\nLicence: MIT\n"), "{notices}");
        assert_eq!(compare(&notices, &crates("a v1, b v1")), Ok(()));
        for linked in ["a v1, b v1, c v1", "a v1", "a v1, b v2"] {
            assert!(compare(&notices, &crates(linked)).is_err(), "{linked}");
        }
    }

    #[test]
    fn notices_need_the_libraries_that_the_toolchain_links() {
        let notices = render(RECORDS, &crates("a v1")).unwrap();
        for name in ["Library: Rust's standard library", "Library: musl"] {
            assert!(compare(&notices.replace(name, ""), &crates("a v1")).is_err(), "{name}");
        }
    }

    #[test]
    fn licence_without_its_authors_is_refused() {
        let records = "<record>a v1\nCopyright (c) <year> <copyright holders>\n";
        assert!(render(records, &crates("a v1")).is_err());
    }
}
