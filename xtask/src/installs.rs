//! `cargo xtask slow installs`: installs the last commit in every supported way, and takes a lock
//! with each installation.

mod sandbox;

use std::path::Path;
use std::time::Instant;

use crate::run::{self, Result, root};
pub(crate) use sandbox::{PYTHON_LOCK, RUN, Sandbox, artifact, expect_lock};

const CRATE_MAIN: &str = r#"
fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mutex = redismutex::blocking::RedisMutex::connect(&std::env::var("REDISMUTEX_URL")?)?;
    let guard = mutex.acquire("key")?;
    println!("{}", guard.fence().ok_or("no fencing token")?);
    Ok(guard.release()?)
}
"#;

/// How often each program is started to measure its start time.
const STARTS: usize = 201;

pub(crate) fn command(profile: &'static str) -> Result {
    if !run::quietly(run::program("git").args(["status", "--porcelain"]))?.is_empty() {
        println!("left out: the changes that are not committed");
    }
    let sandbox = Sandbox::new(profile)?;
    let source = sandbox.clone_source()?;
    let dist = sandbox.dir.join("dist");
    run::run(
        sandbox.tool("pyproject-build").args(["--sdist", "--wheel", "-o", "dist"]).arg(source),
    )?;
    let wheel = artifact(&dist, "whl")?;
    // Each check runs even after a failure, because a second run would take minutes.
    let outcomes = [
        sandbox.check_pip_install("wheel", &wheel),
        without_virtual_environment(&sandbox, &wheel),
        tool_runners(&sandbox, &wheel),
        sandbox.check_pip_install("sdist", artifact(&dist, "gz")?),
        sandbox.check_pip_install("git", format!("git+{}", git_url())),
        cargo_install(&sandbox),
        dependent_crate(&sandbox),
        print_start_times(&sandbox),
    ];
    let failures: Vec<_> = outcomes.into_iter().filter_map(Result::err).collect();
    if failures.is_empty() { Ok(()) } else { Err(failures.join("\n")) }
}

fn git_url() -> String {
    format!("file://{}", root().display())
}

/// Checks `python -m redismutex` after `pip install --user` and `pip install --target`.
fn without_virtual_environment(sandbox: &Sandbox, wheel: &Path) -> Result {
    // This environment accepts `--user`, which a distribution's own Python may refuse.
    let venv = ["-m", "venv", "--without-pip", "--system-site-packages", "system"];
    run::run(sandbox.command("python3").args(venv))?;
    for (option, python_path) in [("--target=site", "site"), ("--user", "")] {
        let install = ["--python", "system", "install", "--ignore-installed", option];
        run::run(sandbox.tool("pip").args(install).arg("--no-warn-script-location").arg(wheel))?;
        let mut python = sandbox.command(sandbox.dir.join("system/bin/python"));
        python.env("PYTHONPATH", python_path).args(["-m", "redismutex"]).args(RUN);
        expect_lock(&format!("wheel with {option}: python -m"), &mut python)?;
    }
    Ok(())
}

fn tool_runners(sandbox: &Sandbox, wheel: &Path) -> Result {
    let mut uvx = sandbox.tool("uvx");
    let mut pipx = sandbox.tool("pipx");
    uvx.args(["--quiet", "--from"]).arg(wheel).arg("redismutex");
    pipx.args(["run", "--quiet", "--spec"]).arg(wheel).args(["--", "redismutex"]);
    let outcome = expect_lock("wheel: uvx", uvx.args(RUN));
    expect_lock("wheel: pipx run", pipx.args(RUN)).and(outcome)
}

fn cargo_install(sandbox: &Sandbox) -> Result {
    let install = ["install", "--quiet", "--locked", "--root", "cargo", "redismutex-cli", "--git"];
    run::run(
        sandbox.command("cargo").args(install).arg(git_url()).args(["--profile", sandbox.profile]),
    )?;
    let mut program = sandbox.command(sandbox.dir.join("cargo/bin/redismutex"));
    expect_lock("cargo install --git", program.args(RUN))
}

fn dependent_crate(sandbox: &Sandbox) -> Result {
    run::run(sandbox.command("cargo").args(["new", "--quiet", "--vcs", "none", "app"]))?;
    let app = sandbox.dir.join("app");
    run::write(&app.join("src/main.rs"), CRATE_MAIN)?;
    let add = ["add", "--quiet", "redismutex", "--git", &git_url()];
    run::run(sandbox.command("cargo").current_dir(&app).args(add))?;
    let mut program = sandbox.command("cargo");
    expect_lock("cargo add --git", program.current_dir(&app).args(["run", "--quiet"]))
}

/// Starts the programs in turn, so that a change of load affects all of them alike.
fn print_start_times(sandbox: &Sandbox) -> Result {
    let mut programs = ["cargo", "wheel"].map(|name| (name, Vec::new()));
    for _ in 0..STARTS {
        for (name, times) in &mut programs {
            let mut program = sandbox.command(sandbox.dir.join(name).join("bin/redismutex"));
            let start = Instant::now();
            run::quietly(program.arg("--version"))?;
            times.push(start.elapsed());
        }
    }
    for (name, mut times) in programs {
        times.sort();
        let median = times[STARTS / 2];
        println!("  {name}: `redismutex --version` takes {median:.2?} (median of {STARTS})");
    }
    Ok(())
}
