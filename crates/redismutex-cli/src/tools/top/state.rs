//! The state of `top`, updated by samples and key presses. It does no I/O.

use super::history::LockHistory;
use crate::tools::locks::LockRow;
use crate::tools::table::key_text;
use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use ratatui::widgets::TableState;
use redismutex::Inspection;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// Data older than this is marked as stale.
const STALE_AFTER: Duration = Duration::from_secs(3);

/// The locks of one poll, or its error message.
pub(crate) type LockListResult = Result<Vec<LockRow>, String>;

/// The sort orders, in the sequence in which `s` cycles through them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SortOrder {
    Key,
    Waiters,
    Lease,
    HandOffs,
}

impl SortOrder {
    fn next(self) -> Self {
        match self {
            Self::Key => Self::Waiters,
            Self::Waiters => Self::Lease,
            Self::Lease => Self::HandOffs,
            Self::HandOffs => Self::Key,
        }
    }
}

/// A lock with its display texts and derived figures.
#[derive(Clone, Debug)]
pub(super) struct LockView {
    pub(super) key: String,
    pub(super) holder: String,
    pub(super) row: LockRow,
    /// The remaining fraction of the lease; `None` if the key has no expiry.
    pub(super) lease: Option<f64>,
    /// The observed hand-offs per second.
    pub(super) hand_offs: f64,
    /// Whether the real rate is probably higher than `hand_offs`.
    pub(super) is_lower_bound: bool,
}

pub(super) struct DetailView {
    pub(super) key: Vec<u8>,
    /// The latest inspection of the lock; `None` until the server has answered.
    pub(super) seen: Option<Inspection>,
    pub(super) scrolled_lines: u16,
}

/// Everything that `top` draws: the latest locks, and what the user has chosen with the keyboard.
pub(crate) struct TopState {
    pub(super) address: String,
    /// The locks of `all` that match `filter`, sorted.
    pub(super) shown: Vec<LockView>,
    pub(super) table: TableState,
    pub(super) sort: SortOrder,
    pub(super) filter: String,
    /// Whether key presses edit `filter`.
    pub(super) typing: bool,
    pub(super) paused: bool,
    pub(super) help: bool,
    pub(super) error_text: Option<String>,
    /// How much longer the server grants no locks because of a restart or failover.
    pub(super) pause_left: Option<Duration>,
    /// Whether the database is so large that new locks may appear late.
    pub(super) is_paced: bool,
    pub(super) detail: Option<DetailView>,
    pub(super) now: Instant,
    /// When the locks were last seen.
    seen: Option<Instant>,
    pub(crate) should_quit: bool,
    all: Vec<LockView>,
    history: HashMap<Vec<u8>, LockHistory>,
}

impl TopState {
    pub(crate) fn new(address: String) -> Self {
        Self {
            address,
            shown: Vec::new(),
            table: TableState::default(),
            sort: SortOrder::Key,
            filter: String::new(),
            typing: false,
            paused: false,
            help: false,
            error_text: None,
            pause_left: None,
            is_paced: false,
            detail: None,
            now: Instant::now(),
            seen: None,
            should_quit: false,
            all: Vec::new(),
            history: HashMap::new(),
        }
    }

    pub(crate) fn update(&mut self, sample: LockListResult, now: Instant) {
        if self.paused {
            return;
        }
        self.now = now;
        match sample {
            Ok(rows) => {
                self.error_text = None;
                self.seen = Some(now);
                self.all = rows.into_iter().map(|row| self.remember(row, now)).collect();
                self.history.retain(|_, history| history.is_fresh(now));
            }
            // The previous sample stays on the screen, with the error.
            Err(why) => self.error_text = Some(why),
        }
        self.arrange();
    }

    pub(super) fn update_detail(&mut self, key: &[u8], seen: Inspection) {
        if let Some(detail) = self.detail.as_mut().filter(|it| it.key == key && !self.paused) {
            detail.seen = Some(seen);
        }
    }

    /// The age of the data, if it is stale.
    pub(super) fn age(&self) -> Option<Duration> {
        let age = self.now.saturating_duration_since(self.seen?);
        (self.error_text.is_some() || age > STALE_AFTER).then_some(age)
    }

    fn remember(&mut self, row: LockRow, now: Instant) -> LockView {
        let history = self
            .history
            .entry(row.key.clone())
            .or_insert_with(|| LockHistory::new(row.clone(), now));
        history.update(&row, now);
        LockView {
            key: key_text(&row.key),
            holder: row.holder.cell(row.shares.as_ref()),
            lease: history.lease(),
            hand_offs: history.hand_offs(),
            is_lower_bound: history.is_lower_bound(),
            row,
        }
    }

    /// The data for the detail view, if that is open.
    pub(super) fn opened(&self) -> Option<(&DetailView, Option<&LockView>, Option<&LockHistory>)> {
        let detail = self.detail.as_ref()?;
        let shown = self.all.iter().find(|shown| shown.row.key == detail.key);
        Some((detail, shown, self.history.get(&detail.key)))
    }

    fn arrange(&mut self) {
        let selected = self.selected().map(|shown| shown.row.key.clone());
        let wanted = self.filter.to_lowercase();
        let has = |text: &str| text.to_lowercase().contains(&wanted);
        self.shown =
            self.all.iter().filter(|it| has(&it.key) || has(&it.holder)).cloned().collect();
        // The sort is stable, so ties stay in key order.
        self.shown.sort_by(|a, b| match self.sort {
            SortOrder::Key => a.row.key.cmp(&b.row.key),
            SortOrder::Waiters => b.row.waiting.cmp(&a.row.waiting),
            // A lease that never ends comes last.
            SortOrder::Lease => {
                let left = |it: &LockView| it.row.holder.remaining.unwrap_or(Duration::MAX);
                left(a).cmp(&left(b))
            }
            SortOrder::HandOffs => b.hand_offs.total_cmp(&a.hand_offs),
        });
        // The selection follows its lock to the new position.
        let place = selected.and_then(|key| self.shown.iter().position(|it| it.row.key == key));
        let last = self.shown.len().checked_sub(1);
        let place = place.or(self.table.selected()).unwrap_or_default();
        self.table.select(last.map(|last| place.min(last)));
    }

    fn selected(&self) -> Option<&LockView> {
        self.shown.get(self.table.selected()?)
    }

    pub(crate) fn key(&mut self, key: KeyEvent) {
        if key.modifiers.contains(KeyModifiers::CONTROL) {
            self.should_quit |= key.code == KeyCode::Char('c');
            return;
        }
        if self.typing {
            self.type_filter(key.code);
            return;
        }
        if std::mem::take(&mut self.help) {
            self.should_quit |= key.code == KeyCode::Char('q');
            return;
        }
        match key.code {
            KeyCode::Char('q') | KeyCode::F(10) => self.should_quit = true,
            KeyCode::Char(' ') => self.paused = !self.paused,
            KeyCode::Char('?' | 'h') | KeyCode::F(1) => self.help = true,
            code if self.detail.is_some() => return self.read_detail(code),
            KeyCode::Enter | KeyCode::Right => self.open(),
            KeyCode::Esc => self.filter.clear(),
            KeyCode::Down | KeyCode::Char('j') => self.table.select_next(),
            KeyCode::Up | KeyCode::Char('k') => self.table.select_previous(),
            KeyCode::PageDown => self.table.scroll_down_by(10),
            KeyCode::PageUp => self.table.scroll_up_by(10),
            KeyCode::Home | KeyCode::Char('g') => self.table.select_first(),
            KeyCode::End | KeyCode::Char('G') => self.table.select_last(),
            KeyCode::Char('s') | KeyCode::F(6) => self.sort = self.sort.next(),
            KeyCode::Char('/') | KeyCode::F(4) => self.typing = true,
            _ => {}
        }
        self.arrange();
    }

    fn open(&mut self) {
        let key = self.selected().map(|shown| shown.row.key.clone());
        self.detail = key.map(|key| DetailView { key, seen: None, scrolled_lines: 0 });
    }

    fn read_detail(&mut self, code: KeyCode) {
        let Some(detail) = &mut self.detail else { return };
        let line = &mut detail.scrolled_lines;
        match code {
            KeyCode::Down | KeyCode::Char('j') => *line = line.saturating_add(1),
            KeyCode::Up | KeyCode::Char('k') => *line = line.saturating_sub(1),
            KeyCode::PageDown => *line = line.saturating_add(10),
            KeyCode::PageUp => *line = line.saturating_sub(10),
            KeyCode::Esc | KeyCode::Enter | KeyCode::Left | KeyCode::Backspace => {
                self.detail = None;
            }
            _ => {}
        }
    }

    fn type_filter(&mut self, code: KeyCode) {
        match code {
            KeyCode::Enter => self.typing = false,
            KeyCode::Esc => {
                self.typing = false;
                self.filter.clear();
            }
            KeyCode::Backspace => drop(self.filter.pop()),
            KeyCode::Char(character) => self.filter.push(character),
            _ => {}
        }
        self.arrange();
    }
}

#[cfg(test)]
mod tests;
