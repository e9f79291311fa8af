//! The Rust programs of `docs/start/tutorial.md`, which `python/tests/project/test_tutorial.py`
//! runs. They share one executable, to be linked once, and the first argument names the program.

use std::env;
use std::error::Error;

type Main = fn() -> Result<(), Box<dyn Error>>;

include!(concat!(env!("OUT_DIR"), "/tutorial.rs"));

/// The test's private server, which replaces the one on the page.
fn url() -> &'static str {
    env::var("TUTORIAL_URL").expect("the test sets TUTORIAL_URL").leak()
}

fn main() -> Result<(), Box<dyn Error>> {
    let wanted = env::args().nth(1).unwrap_or_default();
    let program = PROGRAMS.iter().find(|(name, _)| *name == wanted);
    program.ok_or_else(|| format!("the tutorial has no program {wanted:?}"))?.1()
}
