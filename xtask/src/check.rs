//! `cargo xtask check`: the static checks.

mod floors;
mod layers;
mod manual;
mod packages;
pub(crate) mod tree;

use std::fs;
use std::path::Path;

use crate::run::{self, Result, THREAD_MODELS_PACKAGE, WORKSPACE, cargo, root};
use crate::{lock_order, notices, python, site};
use floors::Floors;

/// The checks that take seconds and compile nothing.
pub(crate) fn lint() -> Result {
    run_cargo("fmt --all --check")?;
    check_files()?;
    println!("  links between the documents");
    site::check_links()?;
    manual::check_length(&tree::files(&root()))?;
    python::lint()
}

/// The other checks, the quickest first.
pub(crate) fn analyze() -> Result {
    lint_hook()?;
    println!("  files in the packages");
    packages::check()?;
    println!("  features of the library in the wheel");
    packages::check_wheel_features()?;
    println!("  third-party notices");
    notices::check()?;
    lock_order::check_users_builds()?;
    python::check_types()?;
    let lints = [
        format!("{WORKSPACE} --features redismutex-cli/pictures,xtask/servers --all-targets"),
        "-p redismutex-python".to_owned(),
        // The fuzz crate is linted alone, because libfuzzer-sys enables a feature of `cc` that
        // would recompile all C code of the workspace.
        "-p redismutex -p redismutex-fuzz --features redismutex-fuzz/harness".to_owned(),
        "-p redismutex --no-default-features".to_owned(),
        format!("{THREAD_MODELS_PACKAGE} --tests"),
    ];
    for selection in lints {
        run_cargo(&format!("clippy --quiet {selection} -- -D warnings"))?;
    }
    // No `--bins`: the `redismutex` program's pages would overwrite those of the library.
    let targets = "--features redismutex/testing --lib --examples --bin xtask";
    run_cargo(&format!("doc --quiet --no-deps {WORKSPACE} {targets}"))
}

/// Like a test that lacks its tool, this is left out with a notice, or fails if `CI` is set.
fn lint_hook() -> Result {
    const HOOK: &str = "deploy/sentinel-prestop.sh";
    if run::on_path("shellcheck").is_none() && std::env::var_os("CI").is_none() {
        println!("  shellcheck is not installed: the lint of {HOOK} is left out");
        return Ok(());
    }
    println!("  shellcheck {HOOK}");
    run::run(run::program("shellcheck").arg(HOOK))
}

fn run_cargo(line: &str) -> Result {
    println!("  cargo {line}");
    run::run(cargo().args(line.split(' ')).env("RUSTDOCFLAGS", "-D warnings"))
}

fn check_files() -> Result {
    println!("  import direction, line width, local paths, URLs, paths of the manual");
    let floors = Floors::read_all()?;
    let mut broken = 0;
    for file in tree::files(&root()) {
        // Skip binary files.
        let Ok(text) = fs::read_to_string(root().join(&file)) else {
            continue;
        };
        broken += check_file(&file, &text) + check_engine_file(&file, &text);
        broken += check_floors(&file, &text, &floors);
    }
    match broken {
        0 => Ok(()),
        1 => Err("one line breaks a rule (above)".to_owned()),
        n => Err(format!("{n} lines break a rule (above)")),
    }
}

/// Prints the violations in one file and returns their number.
fn check_file(file: &Path, text: &str) -> usize {
    let shown = file.display();
    if let Some(lines) = tree::too_long(file, text) {
        println!("  note: {shown} has {lines} lines; consider splitting it");
    }
    let machine = tree::machine_paths(text);
    for (line, path) in &machine {
        eprintln!("{shown}:{line}: names {path}, a path on a developer's machine");
    }
    let urls = tree::unowned_urls(text);
    for (line, url) in &urls {
        eprintln!("{shown}:{line}: names {url}, which this project does not own");
    }
    let wide = tree::too_wide(file, text);
    for line in &wide {
        eprintln!("{shown}:{line}: is wider than 100 characters");
    }
    let dead = manual::dead_paths(file, text);
    for (line, path) in &dead {
        eprintln!("{shown}:{line}: names {path}, which the manual does not have");
    }
    // Tests may import from any layer.
    let below = file.strip_prefix("crates/redismutex/src").ok();
    let below = below.filter(|below| !below.to_string_lossy().ends_with("tests.rs"));
    let upward = below.map(|below| layers::upward(below, text)).unwrap_or_default();
    for (line, module) in &upward {
        eprintln!("{shown}:{line}: imports `{module}` from a layer above: move what it needs down");
    }
    let unranked = lock_order::unranked_mutexes(file, text);
    for line in &unranked {
        eprintln!(
            "{shown}:{line}: use the `Mutex` of `redismutex_core::sync`, whose order the tests check"
        );
    }
    machine.len() + urls.len() + wide.len() + dead.len() + upward.len() + unranked.len()
}

/// As [`check_file`], for the rules of the engine.
fn check_engine_file(file: &Path, text: &str) -> usize {
    if !file.starts_with("crates/redismutex-core/src/engine") || file.ends_with("tests.rs") {
        return 0;
    }
    let shown = file.display();
    let details = layers::protocol_details(text);
    for (line, name) in &details {
        eprintln!("{shown}:{line}: the engine names `{name}`: use the request's effect or verdict");
    }
    details.len()
}

/// As [`check_file`], for the order of imports in the core, the engine and the command line.
fn check_floors(file: &Path, text: &str, floors: &[Floors]) -> usize {
    let faults: Vec<_> = floors.iter().flat_map(|it| it.faults(file, text)).collect();
    for (line, remedy) in &faults {
        eprintln!("{}:{line}: {remedy}", file.display());
    }
    faults.len()
}
