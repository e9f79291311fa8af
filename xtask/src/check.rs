//! `cargo xtask check`: what can be said about the tree without running it.
//!
//! Knows which tools look and in which feature sets. Must not know what they look for.

mod layers;
mod packages;
pub(crate) mod tree;

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::run::{self, Result, cargo, on_path, program, root};
use crate::site;

/// All the checks, quickest first.
pub(crate) fn command() -> Result {
    own_checks()?;
    println!("  links between the documents");
    site::check_links()?;
    println!("  files in the packages");
    packages::look()?;
    dependencies()?;
    for mut tool in tools() {
        println!("  {}", run::shown(&tool));
        run::run(&mut tool)?;
    }
    Ok(())
}

/// Licences and sources of the dependencies. Known weaknesses change from day to day: a workflow of
/// its own looks for them.
fn dependencies() -> Result {
    if on_path("cargo-deny").is_none() {
        println!("  left out: licences of the dependencies (cargo install cargo-deny)");
        return Ok(());
    }
    println!("  licences of the dependencies");
    run::quietly(program("cargo-deny").args(["--offline", "check", "bans", "licenses", "sources"]))
        .map(drop)
}

/// The tools. Feature sets beyond the default are looked at for the library only, without its
/// tests: each one compiles much of the tree anew.
fn tools() -> Vec<Command> {
    let lines = [
        "fmt --all --check",
        "clippy --quiet --workspace --all-targets -- -D warnings",
        "clippy --quiet -p redismutex --no-default-features -- -D warnings",
        "clippy --quiet -p redismutex -p redismutex-cli -p redismutex-fuzz -p xtask --all-features -- -D warnings",
        // The command line's pages would overwrite the library's: both are called `redismutex`.
        "doc --quiet --no-deps --workspace --exclude redismutex-cli --all-features",
    ];
    let tool = |line: &str| {
        let mut tool = cargo();
        tool.args(line.split(' ')).env("RUSTDOCFLAGS", "-D warnings");
        tool
    };
    lines.into_iter().map(tool).collect()
}

/// Import direction and machine paths.
fn own_checks() -> Result {
    println!("  import direction, machine paths");
    let mut broken = 0;
    for file in tree::files(&root()) {
        // What is not text has nothing to be read.
        let Ok(text) = fs::read_to_string(root().join(&file)) else {
            continue;
        };
        broken += look_at(&file, &text);
    }
    match broken {
        0 => Ok(()),
        1 => Err("one line breaks a rule of the house (above)".to_owned()),
        n => Err(format!("{n} lines break a rule of the house (above)")),
    }
}

/// Prints what is wrong with one file and returns how many lines that are.
fn look_at(file: &Path, text: &str) -> usize {
    let shown = file.display();
    if let Some(lines) = tree::too_long(file, text) {
        println!("  note: {shown} has {lines} lines and asks to be split");
    }
    let machine = tree::machine_paths(text);
    for (line, path) in &machine {
        eprintln!("{shown}:{line}: names {path}, which is only on somebody's machine");
    }
    let wide = tree::too_wide(file, text);
    for line in &wide {
        eprintln!("{shown}:{line}: is wider than 100 characters");
    }
    // Tests may use what they test with.
    let below = file.strip_prefix("crates/redismutex/src").ok();
    let below = below.filter(|below| !below.to_string_lossy().ends_with("_tests.rs"));
    let upward = below.map(|below| layers::upward(below, text)).unwrap_or_default();
    for (line, module) in &upward {
        eprintln!("{shown}:{line}: imports `{module}` from a layer above: move what it needs down");
    }
    machine.len() + wide.len() + upward.len()
}
