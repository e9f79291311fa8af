//! The verdicts of `cargo xtask slow` so far, in a file from which it resumes.

use std::fs;
use std::path::PathBuf;

use crate::run::{self, Result, program, root};

/// Some checks write their table into this page, which changes no code.
const EXCEPT_WRITTEN_PAGE: &str = ":!docs/internals/testing.md";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Passed,
    Failed,
}

pub(super) struct Progress {
    /// `None` if the code has changes that no commit names.
    file: Option<PathBuf>,
    /// A line for each run that has ended.
    text: String,
}

impl Progress {
    pub(super) fn of_this_commit() -> Result<Self> {
        let git = |arguments: &[&str]| run::quietly(program("git").args(arguments));
        if !git(&["status", "--porcelain", "--", ".", EXCEPT_WRITTEN_PAGE])?.is_empty() {
            println!("There are uncommitted changes, so an interrupted run will not resume.");
            return Ok(Self { file: None, text: String::new() });
        }
        let commit = git(&["rev-parse", "HEAD"])?;
        Ok(Self::open(root().join(format!("target/slow/{}.txt", commit.trim()))))
    }

    pub(super) fn open(file: PathBuf) -> Self {
        Self { text: fs::read_to_string(&file).unwrap_or_default(), file: Some(file) }
    }

    pub(super) fn verdict(&self, run: &str) -> Option<Verdict> {
        let is_recorded = |&verdict: &Verdict| self.text.lines().any(|it| it == line(run, verdict));
        [Verdict::Failed, Verdict::Passed].into_iter().find(is_recorded)
    }

    pub(super) fn record(&mut self, run: &str, verdict: Verdict) -> Result {
        self.text += &format!("{}\n", line(run, verdict));
        self.file.as_ref().map_or(Ok(()), |file| run::write(file, &self.text))
    }

    /// Lets the next call begin anew.
    pub(super) fn finish(self) {
        if let Some(file) = self.file {
            // There is no file if nothing could run.
            let _ = fs::remove_file(file);
        }
    }
}

fn line(run: &str, verdict: Verdict) -> String {
    format!("{verdict:?}: {run}")
}
