//! Collects the warnings that the library logs.

use crate::support::within;
use redismutex_testkit::PATIENCE;
use std::fmt::{self, Write};
use std::sync::{Mutex, Once};
use tracing::field::Field;
use tracing::{Event, Level, Metadata, span};

static WARNINGS: Mutex<Vec<String>> = Mutex::new(Vec::new());

struct Subscriber;

impl tracing::Subscriber for Subscriber {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && *metadata.level() <= Level::WARN
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = String::new();
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            write!(line, "{field}={value:?} ").unwrap();
        });
        WARNINGS.lock().unwrap().push(line);
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

/// Starts collecting, for all tests of this program.
pub(crate) fn collect() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| tracing::subscriber::set_global_default(Subscriber).unwrap());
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
