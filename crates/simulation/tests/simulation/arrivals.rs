//! The table of arrivals with single events. `cargo xtask slow simulate --arrivals` adds the rest.

use redismutex_simulation::{Cell, Holders, LongRecord, Ruling, play_cells};
use std::collections::BTreeSet;
use std::fs;

const OUTCOMES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/arrivals.txt");
const DOCS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs");

/// A prime, so that the sample has every value of each dimension.
const SAMPLE_STEP: usize = 11;

/// Plays every `step`th cell with a single event, and fails if one contradicts the manual. Returns
/// a line for each cell that is not promised one holder.
fn play_singles(step: usize) -> String {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let cells: Vec<_> = Cell::singles().into_iter().filter(Cell::is_basic).step_by(step).collect();
    let played = play_cells(&cells, threads);
    let failures: Vec<_> =
        played.iter().filter(|it| it.is_failure()).map(|it| it.to_string()).collect();
    assert!(
        failures.is_empty(),
        "{} cells contradict the manual. To see the events of one, run \
         `cargo xtask slow simulate --arrivals --cell 'CELL'`.\n{}",
        failures.len(),
        failures.join("\n")
    );
    let others = played.iter().filter(|it| !matches!(it.ruling, Ruling::Promised(_)));
    others.map(|it| format!("{it}\n")).collect()
}

#[test]
fn sample_of_the_cells_has_its_promised_or_recorded_outcomes() {
    let recorded = fs::read_to_string(OUTCOMES).unwrap();
    let outcomes = play_singles(SAMPLE_STEP);
    assert!(!outcomes.is_empty());
    for outcome in outcomes.lines() {
        assert!(recorded.lines().any(|it| it == outcome), "arrivals.txt differs from: {outcome}");
    }
}

#[test]
fn promised_cells_have_one_holder_and_the_others_their_recorded_outcome() {
    let outcomes = play_singles(1);
    if std::env::var_os("UPDATE").is_some() {
        fs::write(OUTCOMES, &outcomes).unwrap();
    }
    let recorded = fs::read_to_string(OUTCOMES).unwrap();
    let [now, before] = [&outcomes, &recorded].map(|it| it.lines().collect::<BTreeSet<_>>());
    let added = now.difference(&before).map(|line| format!("+ {line}\n"));
    let changes: String =
        before.difference(&now).map(|line| format!("- {line}\n")).chain(added).collect();
    assert!(
        changes.is_empty(),
        "These outcomes differ from arrivals.txt. A cell that has gained TWO HOLDERS is less safe \
         than it was: mend that, or say so in the upgrade notes. Then run this test with \
         UPDATE=1.\n{changes}"
    );
}

/// Its other voters answer at once, while a proxy holds the attempt at the restarted one.
#[test]
fn holder_of_a_quorum_begins_a_spare_attempt_at_the_one_silent_voter() {
    let name = "Quorum Defaults Record SlowLoad+1700ms+EmptyRestart rival-at-first Guard \
                BehindHungProxy NewLater";
    let cell = Cell::pairs().into_iter().find(|cell| cell.to_string() == name).unwrap();
    assert_eq!(play_cells(&[cell], 1)[0].holders, Holders::One);
}

#[test]
fn no_cell_that_is_recorded_with_two_holders_is_promised_one() {
    let text = include_str!("../arrivals_long.txt");
    let record = LongRecord::parse(text);
    assert_eq!(record.to_string(), text);
    let cells = [Cell::singles(), Cell::pairs()].concat();
    let with_two: Vec<_> = cells.into_iter().filter(|it| record.has_two_holders(it)).collect();
    assert!(!with_two.is_empty());
    for cell in with_two {
        assert!(!matches!(cell.ruling(), Ruling::Promised(_)), "{cell}");
    }
}

#[test]
fn every_ruling_quotes_the_manual() {
    let cells = [Cell::singles(), Cell::pairs()].concat();
    let quotes: BTreeSet<_> = cells.iter().map(|cell| cell.ruling().quote()).collect();
    for quote in quotes {
        let page = plain_text(&fs::read_to_string(format!("{DOCS}/{}", quote.page)).unwrap());
        assert!(page.contains(quote.text), "{} no longer says: {}", quote.page, quote.text);
    }
}

/// Markdown on one line, without emphasis and the targets of links.
fn plain_text(markdown: &str) -> String {
    let mut parts = markdown.split("](");
    let first = parts.next().unwrap_or_default();
    let others = parts.map(|part| part.split_once(')').map_or(part, |(_, rest)| rest));
    let text: String = [first].into_iter().chain(others).collect();
    text.replace(['[', '*'], "").split_whitespace().collect::<Vec<_>>().join(" ")
}
