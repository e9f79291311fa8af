//! The detail view of one lock: holder, lease, waiters and former holders.

use super::history::FormerHolder;
use super::list::LockView;
use super::state::{DetailView, TopState};
use super::widgets::bar;
use crate::report::holders::{share_rows, unlisted, waiter_cells};
use crate::report::last_run;
use crate::text::{ago, span};
use crate::tools::locks::LockRow;
use crate::tools::table::key_text;
use ratatui::Frame;
use ratatui::layout::Rect;
use ratatui::style::{Color, Modifier, Style, Stylize as _};
use ratatui::text::{Line, Span};
use ratatui::widgets::Paragraph;
use std::time::Instant;

pub(super) fn draw(frame: &mut Frame<'_>, state: &mut TopState, area: Rect) {
    let Some((detail, shown, history)) = state.opened() else { return };
    let mut lines = holder(detail, shown);
    lines.extend(last(detail));
    lines.extend(share_holders(shown));
    lines.extend(waiters(detail));
    lines.extend(hand_offs(history, state.now));
    let last = u16::try_from(lines.len()).unwrap_or(u16::MAX).saturating_sub(area.height);
    let scrolled = detail.scrolled_lines.min(last);
    frame.render_widget(Paragraph::new(lines).scroll((scrolled, 0)), area);
    if let Some(detail) = &mut state.detail {
        detail.scrolled_lines = scrolled;
    }
}

fn holder(detail: &DetailView, shown: Option<&LockView>) -> Vec<Line<'static>> {
    let line =
        |title: &str, text: Span<'static>| Line::from(vec![format!("{title:<9}").into(), text]);
    let bold = Style::new().add_modifier(Modifier::BOLD);
    let mut lines = vec![line("key", Span::styled(key_text(&detail.key), bold))];
    let Some(shown) = shown else {
        lines.push(line("holder", "nobody".into()));
        return lines;
    };
    lines.push(line("holder", shown.holder().into()));
    if let Some(held) = shown.row.holder.age {
        lines.push(line("held", format!("for {}", span(held)).into()));
    }
    let mut lease = bar(shown);
    lease.spans.insert(0, format!("{:<9}", "lease").into());
    lines.push(lease);
    if let Some(fence) = shown.row.holder.fence {
        lines.push(line("fence", fence.to_string().into()));
    }
    lines
}

/// The last run, for a key of `once`.
fn last(detail: &DetailView) -> Option<Line<'static>> {
    let inspection = detail.seen.as_ref()?;
    let run = inspection.last_run.as_ref()?;
    let began = ago(run.started, inspection.server_time);
    Some(Line::from(format!("{:<9}{began} ago by {}", "last run", last_run::sentence(run))))
}

/// The holders of a semaphore or a read lock.
fn share_holders(shown: Option<&LockView>) -> Vec<Line<'static>> {
    let Some(LockRow { shares: Some(shares), server_time, .. }) = shown.map(|it| &*it.row) else {
        return Vec::new();
    };
    let mut lines = section("holders".to_owned());
    let rows = share_rows(shares, *server_time);
    lines.extend(rows.iter().map(|cells| Line::from(cells.join("  "))));
    lines.extend(unlisted(shares.count, shares.holders.len()).map(Line::from));
    lines
}

fn waiters(detail: &DetailView) -> Vec<Line<'static>> {
    let Some(inspection) = &detail.seen else { return Vec::new() };
    let mut lines = section(format!("{} in line", inspection.waiting));
    lines.extend(inspection.waiters.iter().enumerate().map(|(place, waiter)| {
        let [name, waited, kind] = waiter_cells(waiter, inspection.server_time);
        let comma = if kind.is_empty() { "" } else { ", " };
        let polls = if waiter.polls { ", polls" } else { "" };
        Line::from(format!("{:>4}. {name}, {waited}{comma}{kind}{polls}", place + 1))
    }));
    lines.extend(unlisted(inspection.waiting, inspection.waiters.len()).map(Line::from));
    lines
}

fn hand_offs(history: &[FormerHolder], now: Instant) -> Vec<Line<'static>> {
    let mut lines = section("former holders".to_owned());
    let empty = lines.len();
    lines.extend(history.iter().map(|former| {
        let held = former.holder.age.map(|age| format!(" for {}", span(age))).unwrap_or_default();
        let until = span(now.saturating_duration_since(former.until));
        Line::from(format!("      {},{held} until {until} ago", former.holder.name()))
    }));
    if lines.len() == empty {
        lines.push(Line::from("      none since top was started".fg(Color::DarkGray)));
    }
    lines
}

fn section(title: String) -> Vec<Line<'static>> {
    let style = Style::new().fg(Color::Green).add_modifier(Modifier::BOLD);
    vec![Line::default(), Line::from(Span::styled(title, style))]
}
