//! The bar that shows the remaining lease, in the list and in the detail view.

use super::list::LockView;
use crate::text::span;
use ratatui::style::{Color, Stylize as _};
use ratatui::text::Line;

/// How many cells the bar of a lease has, with its brackets and the time left.
pub(super) const BAR: usize = 20;

/// Draws the remaining lease like a meter of htop: `[||||||     12s]`.
pub(super) fn bar(shown: &LockView) -> Line<'static> {
    let Some(share) = shown.lease else {
        // Red, because this lock stays held if its holder dies.
        return Line::from("forever".fg(Color::Red));
    };
    let left = shown.row.holder.remaining.map(span).unwrap_or_default();
    let inner = BAR - 2;
    let full = ((share.clamp(0.0, 1.0) * inner as f64).round() as usize).min(inner);
    let mut cells: Vec<char> = (0..inner).map(|at| if at < full { '|' } else { ' ' }).collect();
    // The time is right-aligned and overwrites the bar.
    let start = inner.saturating_sub(left.chars().count());
    for (cell, character) in cells.iter_mut().skip(start).zip(left.chars()) {
        *cell = character;
    }
    let upto = full.min(start);
    let text = |range: &[char]| range.iter().collect::<String>();
    Line::from(vec![
        "[".into(),
        text(&cells[..upto]).fg(colour(share)),
        text(&cells[upto..]).fg(Color::Gray),
        "]".into(),
    ])
}

/// A healthy holder renews after a third of its lease. Below half the renewal is late, and below a
/// fifth the lock is about to be lost.
fn colour(share: f64) -> Color {
    match share {
        share if share > 0.5 => Color::Green,
        share if share > 0.2 => Color::Yellow,
        _ => Color::Red,
    }
}
