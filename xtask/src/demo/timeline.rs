//! Draws the timeline, with one row for each worker, and a table of the holds in it.

use std::fmt::Write as _;

use super::history::{History, Hold};
use super::style::{OutputStyle, duration};

/// A hold of average length is drawn this many columns wide, so that its number fits into it.
const COLUMNS_PER_HOLD: u64 = 6;

/// The most rows in the table, and so the most holds in the timeline.
const ROWS: usize = 16;

/// How many holds the timeline shows before the failover pause.
const BEFORE_GAP: usize = 4;

/// The width of the row labels.
const MARGIN: usize = 12;

/// The time range that is drawn.
struct TimeWindow {
    begin: u64,
    /// Nanoseconds per column.
    step: u64,
    columns: usize,
    /// The indexes of the holds that get a number and a row in the table.
    shown: std::ops::Range<usize>,
}

pub(crate) fn draw(history: &History, style: &OutputStyle) -> String {
    let window = TimeWindow::of_middle(history, style);
    format!("{}\n{}", rows(history, style), table(history, &window, style))
}

/// Draws a time range from the middle of the run.
pub(crate) fn rows(original: &History, style: &OutputStyle) -> String {
    let history = &original.folded();
    let failover = original.first_after_failover();
    let window = TimeWindow::of_middle(original, style);
    let mut out = String::new();
    let span = duration(window.step * window.columns as u64);
    let legend =
        format!("{} holds it   {} waits", style.worker(0, true, &full(style, 3)), style.dim("···"));
    let _ = writeln!(out, "{:MARGIN$}{span} out of the middle of the run   {legend}\n", "");
    for worker in 0..history.workers {
        let name = format!("  {:<10}", format!("worker {}", worker + 1));
        let _ = writeln!(
            out,
            "{}{}",
            style.worker(worker, false, &name),
            row(history, &window, worker, style)
        );
    }
    match failover {
        Some(at) => out.push_str(&gap(original, history, &window, at)),
        None => {
            let _ = writeln!(out, "{:MARGIN$}{}", "", style.dim(&axis(&window)));
        }
    }
    out
}

impl TimeWindow {
    /// The window around the failover, or in the middle of a run without one.
    fn of_middle(original: &History, style: &OutputStyle) -> Self {
        let failover = original.first_after_failover();
        let middle = failover.map_or(original.holds.len() / 2, |at| at.saturating_sub(BEFORE_GAP));
        Self::of(&original.folded(), middle, style.width)
    }

    /// The window that starts with the hold at index `middle`.
    fn of(history: &History, middle: usize, width: usize) -> Self {
        let holds = &history.holds;
        let columns = width - MARGIN - 1;
        let near = &holds[middle.saturating_sub(ROWS)..(middle + ROWS).min(holds.len())];
        let span = near[near.len() - 1].releasing - near[0].acquired;
        let step = round((span / near.len() as u64 / COLUMNS_PER_HOLD).max(1_000));
        // Start half a block early, so that the start of the first hold is visible.
        let begin = holds[middle].acquired.saturating_sub(3 * step);
        let end = begin + step * columns as u64;
        let inside =
            holds[middle..].iter().take_while(|hold| hold.acquired < end).count().min(ROWS);
        let last = holds.get(middle + inside).map_or(end, |next| next.acquired);
        let columns = columns.min(((last.min(end) - begin) / step) as usize + 1);
        Self { begin, step, columns, shown: middle..middle + inside }
    }
}

/// Rounds up to 1, 2, 5, 10, 20 … microseconds.
fn round(ns: u64) -> u64 {
    let mut unit = 1_000;
    loop {
        if let Some(factor) = [1, 2, 5].into_iter().find(|factor| factor * unit >= ns) {
            return factor * unit;
        }
        unit *= 10;
    }
}

/// A worker's state at the instant of a column.
#[derive(Clone, Copy, PartialEq)]
enum WorkerState {
    Other,
    Waits,
    Holds(usize),
}

/// Draws one worker's row. Each column shows the instant at its left edge, so two rows have a hold
/// in the same column only if the holds really overlapped.
fn row(history: &History, window: &TimeWindow, worker: usize, style: &OutputStyle) -> String {
    let end = window.begin + window.step * window.columns as u64;
    let own: Vec<(usize, &Hold)> = history
        .holds
        .iter()
        .enumerate()
        .filter(|(_, hold)| hold.worker == worker)
        .filter(|(_, hold)| hold.waiting < end && hold.releasing >= window.begin)
        .collect();
    let activity = |column: usize| {
        let at = window.begin + window.step * column as u64;
        let of = |(place, hold): &(usize, &Hold)| match at {
            at if (hold.acquired..hold.releasing).contains(&at) => Some(WorkerState::Holds(*place)),
            at if (hold.waiting..hold.acquired).contains(&at) => Some(WorkerState::Waits),
            _ => None,
        };
        own.iter().find_map(of).unwrap_or(WorkerState::Other)
    };
    let columns: Vec<_> = (0..window.columns).map(activity).collect();
    let runs = columns.chunk_by(|a, b| a == b);
    runs.map(|run| match run[0] {
        WorkerState::Other => " ".repeat(run.len()),
        WorkerState::Waits => style.dim(&"·".repeat(run.len())),
        WorkerState::Holds(place) => {
            style.worker(worker, true, &block(place, window, run.len(), style))
        }
    })
    .collect()
}

/// Draws a hold, labelled with its row number in the table if that fits.
fn block(place: usize, window: &TimeWindow, length: usize, style: &OutputStyle) -> String {
    let number =
        window.shown.contains(&place).then(|| (place - window.shown.start + 1).to_string());
    let number = number.filter(|number| number.len() <= length).unwrap_or_default();
    let rest = full(style, length - number.len());
    number + &rest
}

/// A filled bar: spaces if a background colour shows them, else `█`.
fn full(style: &OutputStyle, length: usize) -> String {
    if style.colours { " ".repeat(length) } else { "█".repeat(length) }
}

/// Draws the row that marks the failover pause, labelled with the pause's real duration.
fn gap(original: &History, drawn: &History, window: &TimeWindow, at: usize) -> String {
    let column = |time: u64| (time.saturating_sub(window.begin) / window.step) as usize;
    let begin = column(drawn.last_release_before(at)).min(window.columns);
    let length = column(drawn.holds[at].acquired).min(window.columns).saturating_sub(begin);
    let name = format!("  {:<10}", "failover");
    format!(
        "{name}{:begin$}{}\n{:MARGIN$}{:begin$}{}, drawn shorter\n",
        "",
        "╌".repeat(length),
        "",
        "",
        duration(original.gap_before(at))
    )
}

fn axis(window: &TimeWindow) -> String {
    let mut line = String::new();
    for column in (0..window.columns).step_by(20) {
        let tick = format!("╵{}", duration(window.step * column as u64).replace(".0 ", " "));
        let room = (window.columns - column).min(20);
        if tick.chars().count() <= room {
            let _ = write!(line, "{tick:<room$}");
        }
    }
    line.trim_end().to_owned()
}

fn table(history: &History, window: &TimeWindow, style: &OutputStyle) -> String {
    let hand_off_cell =
        |text: &str| if history.limit == 1 { format!("{text:>10}") } else { String::new() };
    let head = format!(
        "  {:>3}  {:<10}{:>10}{:>10}{}  fence",
        "",
        "",
        "waited",
        "held",
        hand_off_cell("hand-off")
    );
    let mut out = format!("{}\n", style.dim(&head));
    for place in window.shown.clone() {
        let hold = &history.holds[place];
        let number = place - window.shown.start + 1;
        let name = style.worker(
            hold.worker,
            false,
            &format!("{:<10}", format!("worker {}", hold.worker + 1)),
        );
        let waited = duration(hold.acquired - hold.waiting);
        let held = duration(hold.releasing - hold.acquired);
        // A dash means that there was no hand-off: this worker came after the previous release.
        let hand_off = hand_off_cell(&history.hand_off(place).map_or("–".to_owned(), duration));
        let fence = hold.fence.map_or("none".to_owned(), |fence| fence.to_string());
        let _ = writeln!(out, "  {number:>3}  {name}{waited:>10}{held:>10}{hand_off}  {fence}");
    }
    out
}

#[cfg(test)]
mod tests {
    use super::{OutputStyle, draw, round};
    use crate::demo::history::{History, Hold};

    #[test]
    fn steps_are_round() {
        assert_eq!([1, 1_001, 350_000, 1_000_000].map(round), [1_000, 2_000, 500_000, 1_000_000]);
    }

    #[test]
    fn the_picture_fits_and_shows_one_holder_a_column() {
        let hold = |n: u64| Hold {
            worker: (n % 4) as usize,
            waiting: n.saturating_sub(3) * 2_000_000,
            acquired: n * 2_000_000 + 90_000,
            releasing: (n + 1) * 2_000_000,
            released: (n + 1) * 2_000_000 + 50_000,
            fence: Some(n + 1),
        };
        let history = History::new(4, (0..100).map(hold).collect());
        let text = draw(&history, &OutputStyle { colours: false, width: 100 });
        assert!(text.lines().all(|line| line.chars().count() <= 100), "{text}");
        let rows: Vec<Vec<char>> = text
            .lines()
            .filter(|line| line.contains("worker") && line.contains('█'))
            .map(|l| l.chars().collect())
            .collect();
        assert_eq!(rows.len(), 4, "{text}");
        for column in super::MARGIN..100 {
            let holders = rows
                .iter()
                .filter(|row| row.get(column).is_some_and(|c| *c == '█' || c.is_ascii_digit()));
            assert!(holders.count() <= 1, "column {column}\n{text}");
        }
    }

    #[test]
    fn a_single_hold_can_be_drawn() {
        let only =
            Hold { worker: 0, waiting: 1, acquired: 2, releasing: 3, released: 4, fence: None };
        assert!(
            draw(&History::new(1, vec![only]), &OutputStyle { colours: true, width: 60 })
                .contains("worker 1")
        );
    }
}
