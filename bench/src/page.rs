//! Renders [`Results`] as the tables and the plots of `docs/internals/benchmarks.md`.

mod peers;
mod plot;

use crate::results::{INTERFACES, Measurement, Results, Row, cells};
use crate::rounds::PairedTimes;
use std::fmt::Write as _;

/// The workloads that compare redismutex with its peers, and that lead the page.
pub const LEADING: [&str; 5] =
    ["one-lock", "hand-off", "contended-throughput", "many-locks", "idle-waiters"];
const COMPARISONS: &str =
    "| workload | case | µs | baseline | µs | ratio |\n|---|---|--:|---|--:|--:|\n";

/// Rows of the other workloads that only [`every_library`] shows, by a part of their case.
const MINOR_CASES: [&str; 11] = [
    "Valkey",
    "new RedisMutex(conn)",
    "1 000 locks",
    "hand-off, 100 waiters",
    "among 1000 holders",
    "1000 guards",
    "10000 guards",
    "1000 waiters",
    "10000 waiters",
    "10 holding processes",
    "100 holding processes",
];

fn is_minor(row: &Row) -> bool {
    MINOR_CASES.iter().any(|part| row.case.contains(part))
}

/// The generated part of the page. With [`every_library`], it shows every row.
pub fn tables(results: &Results) -> String {
    let mut failures = String::new();
    for Row { workload, case, value } in &results.rows {
        if let Measurement::Failure { reason } = value {
            let _ = writeln!(failures, "**Not measured:** {workload}, {case}\n({reason}).\n");
        }
    }
    let others = other_tables(results.rows.iter().filter(|row| !is_minor(row)));
    let (machine, minutes) = (&results.machine, results.seconds.div_ceil(60));
    let rough = if results.quick { "**These are rough figures from `--quick`.**\n\n" } else { "" };
    let leading = peers::leading(results);
    let features = features(results);
    let versions: Vec<_> = results.peers.chunks(3).map(|names| names.join(", ")).collect();
    let versions = versions.join(",\n");
    format!(
        "{rough}{failures}{leading}\
         Measured on {machine},\nin {minutes} minutes, with {versions}.\n\n\
         ![Our time as a multiple of the best peer's](../images/benchmarks-peers.svg)\n\n\
         ## Other results\n\nThese are on loopback, unless a row says otherwise.\n\n\
         ![Every ratio as a bar](../images/benchmarks.svg)\n\n\
         {others}\n\
         ## Each feature\n\n\
         A cell has the round trips, the CPU time in µs, and that time as a multiple of a peer's\n\
         free lock. [The method](#features) is below.\n\n\
         {features}"
    )
}

fn features(results: &Results) -> String {
    let (headings, rules) = (INTERFACES.join(" | "), "--:|".repeat(INTERFACES.len()));
    let mut table = format!("| feature | {headings} |\n|---|{rules}\n");
    for Row { case, value, .. } in &results.rows {
        if let Measurement::Interfaces { costs } = value {
            let _ = writeln!(table, "| {case} | {} |", cells(costs));
        }
    }
    table
}

/// Every library and variant of the leading workloads, and the minor rows of the others.
pub fn every_library(results: &Results) -> String {
    peers::every_library(results) + &other_tables(results.rows.iter().filter(|row| is_minor(row)))
}

/// The tables of the comparisons, the figures and the costs among `rows`.
fn other_tables<'a>(rows: impl Iterator<Item = &'a Row>) -> String {
    let [mut others, mut figures, mut costs] = [const { String::new() }; 3];
    // A table names each workload in its first row only.
    let named = |table: &str, workload: &str| {
        let name = workload_name(workload);
        if table.lines().any(|line| line.starts_with(&format!("| {name} |"))) {
            String::new()
        } else {
            name
        }
    };
    for Row { workload, case, value } in rows {
        let _ = match value {
            Measurement::Library { .. }
            | Measurement::RoundTrip { .. }
            | Measurement::Interfaces { .. }
            | Measurement::Failure { .. } => Ok(()),
            Measurement::Comparison {
                baseline,
                times: times @ PairedTimes { ours_us, baseline_us, .. },
            } => {
                let (name, ratio) = (named(&others, workload), ratio(times));
                writeln!(
                    others,
                    "| {name} | {case} | {ours_us:.1} | {baseline} | {baseline_us:.1} | {ratio} |"
                )
            }
            Measurement::Figure { amount, decimals, unit } => {
                let name = named(&figures, workload);
                writeln!(figures, "| {name} | {case} | {amount:.decimals$} {unit} |")
            }
            Measurement::Cost { time_us, client_bytes, server_bytes } => {
                writeln!(costs, "| {case} | {time_us:.0} | {client_bytes} | {server_bytes} |")
            }
        };
    }
    format!(
        "{COMPARISONS}{others}\n\
         | workload | case | result |\n|---|---|---|\n{figures}\n\
         | scale | µs per lock | client bytes each | server bytes each |\n|---|--:|--:|--:|\n{costs}"
    )
}

fn workload_name(filter: &str) -> String {
    if filter == "hand-off" { filter.to_owned() } else { filter.replace('-', " ") }
}

/// The median ratio and its quartiles.
fn ratio(PairedTimes { ratio, spread: [low, high], .. }: &PairedTimes) -> String {
    format!("**{}** ({}–{})", figure(*ratio), figure(*low), figure(*high))
}

/// A time or a ratio with at least two significant digits.
fn figure(value: f64) -> String {
    let decimals = match value {
        100.0.. | 0.0 => 0,
        10.0.. => 1,
        0.1.. => 2,
        0.01.. => 3,
        _ => 4,
    };
    format!("{value:.decimals$}")
}

/// The file name and the SVG of each plot.
pub fn plots(results: &Results) -> [(&'static str, String); 2] {
    let bar = |Row { workload, case, value }: &Row| {
        let Measurement::Comparison { baseline, times } = value else { return None };
        Some((format!("{}: {case} / {baseline}", workload_name(workload)), times.ratio))
    };
    let others: Vec<_> = results.rows.iter().filter(|row| !is_minor(row)).filter_map(bar).collect();
    [
        ("benchmarks-peers.svg", plot::plot("best peer", &peers::bars(results))),
        ("benchmarks.svg", plot::plot("baseline", &others)),
    ]
}

#[cfg(test)]
mod tests {
    use super::{LEADING, Measurement, Results, every_library, peers, plots, tables};

    fn saved() -> Results {
        serde_json::from_str(include_str!("../results.json")).unwrap()
    }

    /// The number of rows in the tables of `text`, without their headings.
    fn rows(text: &str) -> usize {
        let starting = |start| text.lines().filter(|line| line.starts_with(start)).count();
        starting("| ") - starting("|-")
    }

    #[test]
    fn page_and_plots_show_the_saved_results() {
        let page = include_str!("../../docs/internals/benchmarks.md");
        assert!(page.contains(tables(&saved()).trim()), "stale page: see `cargo xtask bench`");
        let [(_, peers), (_, others)] = plots(&saved());
        assert_eq!(include_str!("../../docs/images/benchmarks-peers.svg"), peers);
        assert_eq!(include_str!("../../docs/images/benchmarks.svg"), others);
    }

    #[test]
    fn every_result_has_a_row() {
        // At least Rust, Python and gevent each have a leading table.
        let results = saved();
        let leading = rows(&peers::leading(&results));
        assert!(leading >= 3 * LEADING.len());
        let failed =
            results.rows.iter().filter(|it| matches!(it.value, Measurement::Failure { .. }));
        let all = tables(&results) + &every_library(&results);
        assert_eq!(rows(&all), leading + results.rows.len() - failed.count());
    }
}
