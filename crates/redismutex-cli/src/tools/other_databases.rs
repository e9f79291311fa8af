//! What `pause --end` means for the other databases of a server, which have records of their own.

use crate::exit::{print_error, without_hint};
use redismutex::unstable::pause::Primary;
use std::collections::BTreeSet;

/// The other databases in which locks may be taken, with their server.
pub(super) struct OtherDatabases<'a>(Vec<(&'a Primary, u32)>);

impl<'a> OtherDatabases<'a> {
    /// Takes each primary with the database of its URL. Reports a server that does not list them.
    pub(super) fn of(primaries: impl Iterator<Item = (&'a Primary, u32)>) -> Self {
        let mut found = Vec::new();
        for (primary, own) in primaries {
            match primary.other_databases(own) {
                Ok(others) => found.extend(others.into_iter().map(|other| (primary, other))),
                Err(error) => print_error(&format!(
                    "any other database keeps its own pause and stop, and they could not be \
                     listed: {}",
                    without_hint(&error)
                )),
            }
        }
        Self(found)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Ends the stop in each, because its cause is the server's. Reports those where that fails.
    pub(super) fn end_stop(&self) -> EndedStops {
        let mut ended = BTreeSet::new();
        let mut failed = BTreeSet::new();
        let mut cause = None;
        for (primary, database) in &self.0 {
            match primary.end_stop_in(*database) {
                Ok(()) => ended.insert(*database),
                Err(error) => {
                    cause = Some(without_hint(&error));
                    failed.insert(*database)
                }
            };
        }
        if let Some(cause) = cause {
            print_error(&format!(
                "could not end any stop in {}: {cause}; hint: repeat the command with the URL of \
                 each database that has locks",
                names(&failed)
            ));
        }
        EndedStops { names: (!ended.is_empty()).then(|| names(&ended)), is_all: failed.is_empty() }
    }

    /// Only the users of a database know whether its earlier holders have stopped.
    pub(super) fn report_pauses(&self) {
        if self.is_empty() {
            return;
        }
        print_error(&format!(
            "any pause in {} goes on; hint: see `redismutex pause` with the URL of each database",
            names(&self.0.iter().map(|(_, database)| *database).collect())
        ));
    }
}

pub(super) struct EndedStops {
    /// The databases in which the stop is ended, if there are any.
    pub(super) names: Option<String>,
    pub(super) is_all: bool,
}

fn names(databases: &BTreeSet<u32>) -> String {
    let numbers: Vec<_> = databases.iter().map(u32::to_string).collect();
    let noun = if numbers.len() == 1 { "database" } else { "databases" };
    format!("{noun} {}", numbers.join(", "))
}
