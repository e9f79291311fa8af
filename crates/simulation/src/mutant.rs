//! What a mistake made on purpose is, and how it is made.

use crate::weather::Weather;
use redismutex_core::protocol::settling::{self, Confirmed, ERA, EraScope};
use redismutex_core::protocol::{Batch, Script};
use std::path::Path;
use std::time::Duration;

/// A mistake made on purpose.
#[derive(Debug)]
pub struct Mutant {
    /// What goes wrong, in a few words.
    pub name: &'static str,
    /// Where it shows.
    pub weather: Weather,
    /// Where the mistake is.
    pub place: Place,
}

/// Where a mistake is made.
#[derive(Debug)]
pub enum Place {
    /// A text of the scripts is replaced by another one.
    Script(&'static str, &'static str),
    /// The world behaves in another way.
    World(Twist),
    /// An expression in a file of the core is replaced by another one.
    Source(&'static str, &'static str, &'static str),
}

/// How the world misbehaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Twist {
    /// No timer watches a deadline.
    NoTimer,
    /// Requests without a reply count as done when their connection ends.
    SilenceIsSuccess,
    /// Requests without a reply count as never sent when their connection ends.
    SilenceIsNotSent,
    /// A replica of the new primary goes back to the old one, which was never demoted.
    ReplicaReturns,
    /// The user's own client reports every renewal as successful.
    ExternalRenewalNeverFails,
    /// No `external::Cleanup` is run.
    ExternalCleanupIsSkipped,
}

pub(crate) const fn script(
    name: &'static str,
    weather: Weather,
    from: &'static str,
    to: &'static str,
) -> Mutant {
    Mutant { name, weather, place: Place::Script(from, to) }
}

pub(crate) const fn world(name: &'static str, weather: Weather, twist: Twist) -> Mutant {
    Mutant { name, weather, place: Place::World(twist) }
}

pub(crate) const fn source(
    name: &'static str,
    weather: Weather,
    file: &'static str,
    from: &'static str,
    to: &'static str,
) -> Mutant {
    Mutant { name, weather, place: Place::Source(file, from, to) }
}

impl Mutant {
    /// The text of a script with the mistake in it.
    pub(crate) fn script(&self, source: &str) -> String {
        match self.place {
            Place::Script(from, to) => source.replace(from, to),
            _ => source.to_owned(),
        }
    }

    pub(crate) fn twist(&self) -> Option<Twist> {
        match self.place {
            Place::World(twist) => Some(twist),
            _ => None,
        }
    }

    /// Whether its text or expression stands in today's source.
    pub fn is_up_to_date(&self) -> bool {
        match self.place {
            Place::Script(from, _) => {
                let words = [
                    settling::settle(
                        ERA,
                        Duration::ZERO,
                        "",
                        Confirmed::NotNeeded,
                        EraScope::Server,
                    ),
                    settling::load(),
                ];
                let [settle, restore] = words.map(|words| words.into_iter().max_by_key(Vec::len));
                let mut sent = settle.into_iter().chain(restore);
                Script::ALL.iter().any(|script| script.source().contains(from))
                    || Batch::source().contains(from)
                    || sent.any(|source| String::from_utf8_lossy(&source).contains(from))
            }
            Place::World(_) => true,
            Place::Source(file, from, _) => {
                let file =
                    Path::new(env!("CARGO_MANIFEST_DIR")).join("../redismutex-core/src").join(file);
                std::fs::read_to_string(file).is_ok_and(|source| source.contains(from))
            }
        }
    }
}
