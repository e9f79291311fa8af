//! The tables and bars that compare redismutex with its peers and the floor.

use super::{LEADING, figure, ratio, workload_name};
use crate::results::{Language, Measurement, Results, Role, Row, Series};
use crate::rounds::PairedTimes;
use std::collections::BTreeSet;
use std::fmt::Write as _;

const LANGUAGES: [Language; 4] =
    [Language::Rust, Language::Python, Language::Asyncio, Language::Gevent];
const LINKS: [&str; 2] = ["loopback", "+0.5 ms"];

/// The result of one library in one workload.
struct Entry<'a> {
    name: &'a str,
    role: Role,
    links: &'a [Series; 2],
}

/// The libraries of one language in one workload.
struct Field<'a>(Vec<Entry<'a>>);

impl<'a> Field<'a> {
    fn of(results: &'a Results, workload: &str, wanted: Language) -> Self {
        let entry = |row: &'a Row| match &row.value {
            Measurement::Library { language, role, links } if *language == wanted => {
                Some(Entry { name: &row.case, role: *role, links })
            }
            _ => None,
        };
        Self(results.rows.iter().filter(|row| row.workload == workload).filter_map(entry).collect())
    }

    /// The first of our variants, which has the default settings.
    fn ours(&self) -> Option<&Entry<'a>> {
        self.0.iter().find(|entry| entry.role == Role::Ours)
    }

    /// The time of `ours` on `link`, and how it compares with the best peer and with the floor.
    fn cells(&self, ours: &Entry<'_>, link: usize) -> String {
        let peer = self.beside(ours, Role::Peer, link).map_or("-".into(), |(best, times)| {
            format!("{} × {}, {}", ratio(&times), best.name, figure(times.baseline_us))
        });
        let floor = self.beside(ours, Role::Floor, link);
        let floor = floor.map_or("-".into(), |(_, times)| figure(times.ratio) + " ×");
        format!(" {} | {peer} | {floor} |", figure(ours.links[link].median_us()))
    }

    /// The fastest library with `role` on `link`, and the time of `entry` as a multiple of its
    /// time.
    fn beside(
        &self,
        entry: &Entry<'_>,
        role: Role,
        link: usize,
    ) -> Option<(&Entry<'a>, PairedTimes)> {
        let time = |entry: &Entry<'_>| entry.links[link].median_us();
        let rivals = self.0.iter().filter(|rival| rival.role == role);
        let best = rivals.min_by(|a, b| time(a).total_cmp(&time(b)))?;
        Some((best, entry.links[link].beside(&best.links[link])))
    }
}

/// Whether the page shows `variant`, which is not the first of its language, in `workload`.
fn is_shown(variant: &str, workload: &str, loses: bool) -> bool {
    match variant {
        "Lock" => true,
        "aio.Lock" | "patch_redis_py" => loses || workload == "one-lock",
        "async, drop" => loses || workload == "many-locks",
        // The client transport loses most here.
        "client" => workload == "contended-throughput",
        _ => false,
    }
}

/// A table for each language, with a row for each leading workload, and those of [`is_shown`].
pub(super) fn leading(results: &Results) -> String {
    let mut text = String::new();
    for language in LANGUAGES {
        if LEADING.iter().all(|workload| Field::of(results, workload, language).0.is_empty()) {
            continue;
        }
        let links = LINKS.map(|link| format!(" {link}, µs | best peer | floor |")).concat();
        let _ = writeln!(text, "| {language:?} |{links}\n|---|--:|---|---|--:|---|---|");
        for workload in LEADING {
            let field = Field::of(results, workload, language);
            for (at, ours) in field.0.iter().filter(|it| it.role == Role::Ours).enumerate() {
                let loses =
                    |link| field.beside(ours, Role::Peer, link).is_some_and(|it| it.1.ratio > 1.0);
                let variant = match at {
                    0 => String::new(),
                    _ if is_shown(ours.name, workload, loses(0) || loses(1)) => {
                        format!(", `{}`", ours.name)
                    }
                    _ => continue,
                };
                let cells = [0, 1].map(|link| field.cells(ours, link)).concat();
                let _ = writeln!(text, "| {}{variant} |{cells}", workload_name(workload));
            }
        }
        text.push('\n');
    }
    text
}

/// A table for each leading workload, with a row for each library and one for the round trip.
pub(super) fn every_library(results: &Results) -> String {
    let mut text = String::new();
    for workload in LEADING {
        let fields = LANGUAGES.map(|language| (language, Field::of(results, workload, language)));
        let series = fields.iter().flat_map(|(_, field)| &field.0).flat_map(|entry| entry.links);
        let notes: BTreeSet<_> = series.flat_map(|series| series.notes.keys()).collect();
        let links = LINKS.map(|link| format!(" {link}, µs | × best peer | × floor |")).concat();
        let _ = write!(text, "| {} |{links}", workload_name(workload));
        text.extend(notes.iter().map(|heading| format!(" {heading} |")));
        let _ = writeln!(text, "\n|---|{}", "--:|".repeat(6 + notes.len()));
        for (language, field) in &fields {
            for entry in &field.0 {
                let ours = if entry.role == Role::Ours { "**redismutex**, " } else { "" };
                let _ = write!(text, "| {language:?}: {ours}{} |", entry.name);
                for (link, series) in entry.links.iter().enumerate() {
                    let [peer, floor] = [Role::Peer, Role::Floor].map(|role| {
                        field
                            .beside(entry, role, link)
                            .map_or("-".to_owned(), |it| figure(it.1.ratio))
                    });
                    let _ = write!(text, " {} | {peer} | {floor} |", figure(series.median_us()));
                }
                for heading in &notes {
                    let values = entry.links.iter().filter_map(|series| series.notes.get(*heading));
                    let values: Vec<_> = values.map(f64::to_string).collect();
                    let _ = write!(text, " {} |", values.join(" / "));
                }
                text.push('\n');
            }
        }
        for row in results.rows.iter().filter(|row| row.workload == workload) {
            if let Measurement::RoundTrip { loopback_us, relay_us } = row.value {
                let (added, rest) = (relay_us - loopback_us, " |".repeat(2 + notes.len()));
                let _ =
                    writeln!(text, "| `PING` | {loopback_us} | | | {relay_us} ({added:+}) |{rest}");
            }
        }
        text.push('\n');
    }
    text
}

/// The ratios to the best peer of [`leading`], with their labels.
pub(super) fn bars(results: &Results) -> Vec<(String, f64)> {
    let mut bars = Vec::new();
    for language in LANGUAGES {
        for workload in LEADING {
            let field = Field::of(results, workload, language);
            for (link, name) in LINKS.iter().enumerate() {
                let best = field.ours().and_then(|ours| field.beside(ours, Role::Peer, link));
                bars.extend(best.map(|(peer, PairedTimes { ratio, .. })| {
                    let workload = workload_name(workload);
                    (format!("{language:?}: {workload}, {name} / {}", peer.name), ratio)
                }));
            }
        }
    }
    bars
}
