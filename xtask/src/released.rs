//! `cargo xtask released`: runs a program with the last release and with today's code.
//!
//! Each of the two gets a virtual environment with its wheel, which holds the command line too.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use crate::demo::Server;
use crate::installs::artifact;
use crate::python::Venv;
use crate::run::{self, Result, program, root};
use crate::test::Suite;

/// The row of the first table in `compat/README.md`.
#[derive(Debug, PartialEq, Eq)]
struct Release {
    version: String,
    commit: String,
}

impl Release {
    fn named_in(readme: &str) -> Option<Self> {
        readme.lines().find_map(Self::of_row)
    }

    fn of_row(row: &str) -> Option<Self> {
        let mut cells = row.strip_prefix('|')?.split('|').map(str::trim);
        let version = cells.next()?;
        let commit = cells.next()?.strip_prefix('`')?.strip_suffix('`')?;
        let is_version = version.starts_with(|first: char| first.is_ascii_digit());
        is_version.then(|| Self { version: version.to_owned(), commit: commit.to_owned() })
    }

    /// Only the first call builds the wheel.
    fn wheel(&self, builder: &Venv) -> Result<PathBuf> {
        let place = root().join("target/released").join(&self.commit);
        if let Ok(wheel) = artifact(&place, "whl") {
            return Ok(wheel);
        }
        let source = place.join("source");
        self.check_out(&source)?;
        println!("  {} is built once, which takes a few minutes", self.version);
        // In the checkout's own directory, Cargo would mistake this build for today's.
        let target = place.join("build");
        builder.build_wheel_of(&source, &place, "--locked", |pip| {
            pip.env("CARGO_TARGET_DIR", &target);
        })?;
        let _ = fs::remove_dir_all(target);
        artifact(&place, "whl")
    }

    fn check_out(&self, source: &Path) -> Result {
        let _ = fs::remove_dir_all(source);
        run::quietly(program("git").args(["clone", "--quiet", "--no-checkout", "."]).arg(source))?;
        let checkout = ["checkout", "--quiet", "--detach", &self.commit];
        run::quietly(program("git").current_dir(source).args(checkout))
            .map(drop)
            .map_err(|why| format!("{why}. A shallow clone needs `git fetch --unshallow` first"))
    }
}

/// The program of a user, and the Python packages that it needs.
pub(crate) struct Trial {
    pub(crate) packages: Vec<String>,
    pub(crate) words: Vec<OsString>,
}

struct Outcome {
    status: ExitStatus,
    took: Duration,
}

impl Trial {
    /// An environment is kept for each set of packages, so that no trial sees those of another.
    fn install(&self, name: &str, wheel: &Path) -> Result<Venv> {
        let packages = self.packages.join("+").replace(|it| !is_safe_in_path(it), "_");
        let directory = root().join(format!("target/released/{name}/venv+{packages}"));
        let venv = Venv::create(Path::new("python3"), directory)?;
        venv.install_wheel(wheel)?;
        // With the wheel named again, pip adds its dependency on redis-py.
        run::run(venv.pip_install().arg(wheel).args(&self.packages))?;
        Ok(venv)
    }

    fn run(&self, title: &str, venv: &Venv) -> Result<Outcome> {
        println!("\n---- {title} ----");
        // A server of its own keeps the second run from finding the locks of the first.
        let server = Server::of(std::env::var("REDISMUTEX_URL").ok().as_deref())?;
        let mut command = venv.activated(&self.words[0]);
        command.args(&self.words[1..]).env("REDISMUTEX_URL", &server.url);
        command.current_dir(std::env::current_dir().map_err(|error| error.to_string())?);
        let start = Instant::now();
        let status = command.status().map_err(|error| {
            format!("cannot run `{}`: {error}. --with adds a package", run::shown(&command))
        })?;
        Ok(Outcome { status, took: start.elapsed() })
    }
}

fn is_safe_in_path(character: char) -> bool {
    character.is_ascii_alphanumeric() || "+-.=".contains(character)
}

/// Fails if the two runs end differently.
pub(crate) fn command(trial: &Trial) -> Result {
    if trial.words.is_empty() {
        return Err("name a program, as in `cargo xtask released -- python job.py`".to_owned());
    }
    let readme = run::read_text(&root().join("compat/README.md"))?;
    let release = Release::named_in(&readme).ok_or("compat/README.md records no release")?;
    let builder = Venv::with_requirements(Suite::Main)?;
    let released = trial.install(&release.commit, &release.wheel(&builder)?)?;
    let current = trial.install("today", &builder.build_package()?)?;

    let before = trial.run(&release.version, &released)?;
    let after = trial.run("today", &current)?;
    println!();
    for (title, outcome) in [(&*release.version, &before), ("today", &after)] {
        println!("{title:<6} {}, after {:.1?}", outcome.status, outcome.took);
    }
    if before.status != after.status {
        return Err("the program ends differently".to_owned());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::Release;

    #[test]
    fn the_first_row_with_a_version_is_the_last_release() {
        let readme = "| `cli.txt` | `test.rs` |\n\n| 2.0.0 | `bbb` |\n\n| 1 | `aaa` | x |\n";
        let last = Release { version: "2.0.0".to_owned(), commit: "bbb".to_owned() };
        assert_eq!(Release::named_in(readme), Some(last));
        assert!(Release::named_in(include_str!("../../compat/README.md")).is_some());
    }
}
