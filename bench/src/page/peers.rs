//! The tables and bars that compare redismutex with its peers and the floor.

use super::{LEADING, figure, workload_name};
use crate::results::{Language, Measurement, Results, Role, Row, Series};
use std::collections::BTreeSet;
use std::fmt::Write as _;

const LANGUAGES: [Language; 3] = [Language::Rust, Language::Python, Language::Gevent];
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

    /// The fastest library with `role` on `link`, and the time of `entry` as a multiple of its
    /// time.
    fn beside(&self, entry: &Entry<'_>, role: Role, link: usize) -> Option<(&Entry<'a>, f64)> {
        let time = |entry: &Entry<'_>| entry.links[link].median_us();
        let rivals = self.0.iter().filter(|rival| rival.role == role);
        let best = rivals.min_by(|a, b| time(a).total_cmp(&time(b)))?;
        Some((best, entry.links[link].ratio_to(&best.links[link])))
    }
}

/// A table for each language, with a row for each leading workload.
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
            let Some(ours) = field.ours() else { continue };
            let _ = write!(text, "| {} |", workload_name(workload));
            for link in 0..LINKS.len() {
                let [peer, floor] = [Role::Peer, Role::Floor].map(|role| {
                    let Some((best, ratio)) = field.beside(ours, role, link) else {
                        return "-".to_owned();
                    };
                    let time = figure(best.links[link].median_us());
                    format!("**{} ×** {} ({time})", figure(ratio), best.name)
                });
                let _ =
                    write!(text, " {} | {peer} | {floor} |", figure(ours.links[link].median_us()));
            }
            text.push('\n');
        }
        text.push('\n');
    }
    text
}

/// A table for each leading workload, with a row for each library and one for the round trip.
pub(super) fn details(results: &Results) -> String {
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
                        field.beside(entry, role, link).map_or("-".to_owned(), |it| figure(it.1))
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
                bars.extend(best.map(|(peer, ratio)| {
                    let workload = workload_name(workload);
                    (format!("{language:?}: {workload}, {name} / {}", peer.name), ratio)
                }));
            }
        }
    }
    bars
}
