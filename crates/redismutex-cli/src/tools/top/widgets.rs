//! The lease bar and coloured text, shared by the list and the detail view.

use super::state::LockView;
use crate::text::span;
use ratatui::style::{Color, Style};
use ratatui::text::{Line, Span};

/// How many cells the bar of a lease has, with its brackets and the time left.
pub(super) const BAR: usize = 20;

/// Lets a text be coloured with `text.fg(color)`.
pub(super) trait Coloured {
    fn fg(self, color: Color) -> Span<'static>;
}

impl<T: Into<String>> Coloured for T {
    fn fg(self, color: Color) -> Span<'static> {
        Span::styled(self.into(), Style::new().fg(color))
    }
}

/// `[||||||     12s]`, as htop draws its meters.
pub(super) fn bar(shown: &LockView) -> Line<'static> {
    let Some(share) = shown.lease else {
        // Red, because this lock stays held if its holder dies.
        return Line::from("forever".fg(Color::Red));
    };
    let left = shown.row.remaining.map(span).unwrap_or_default();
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
