//! Collects the warnings that the library logs.

use crate::support::within;
use redismutex_testkit::PATIENCE;
use std::fmt::{self, Write};
use std::sync::{Mutex, Once};
use tracing::field::Field;
use tracing::{Event, Level};

static WARNINGS: Mutex<Vec<String>> = Mutex::new(Vec::new());

fn keep(event: &Event<'_>) {
    let mut line = String::new();
    event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
        write!(line, "{field}={value:?} ").unwrap();
    });
    WARNINGS.lock().unwrap().push(line);
}

/// Starts collecting, for all tests of this program.
pub(crate) fn collect() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| crate::events::subscribe(|it| *it.level() <= Level::WARN, keep));
}

/// Asserts that exactly one warning names the server at `port` and contains `words`.
pub(crate) fn assert_warned_once(port: u16, words: &str) {
    let count = || {
        let is_match = |line: &&String| line.contains(&format!(":{port}")) && line.contains(words);
        WARNINGS.lock().unwrap().iter().filter(is_match).count()
    };
    within(PATIENCE, || count() > 0);
    let all = WARNINGS.lock().unwrap().clone();
    assert_eq!(count(), 1, "{words}: {all:#?}");
}
