//! Turns a sample into the list that `top` shows. This work grows with the number of locks, so the
//! polling thread does it, and no key press waits for it.

use super::history::{FormerHolder, LockHistory};
use crate::text::columns;
use crate::tools::locks::LockRow;
use crate::tools::table::key_text;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

const ROWS_PER_SHRINK: usize = 8192;

/// A lock with its derived figures. Its texts are made only when it is on the screen.
#[derive(Debug)]
pub(super) struct LockView {
    pub(super) row: Arc<LockRow>,
    /// The key and the holder in lower case, for the filter.
    pub(super) searched: Box<str>,
    pub(super) key_columns: usize,
    pub(super) holder_columns: usize,
    /// The remaining fraction of the lease; `None` if the key has no expiry.
    pub(super) lease: Option<f64>,
    /// The observed hand-offs per second.
    pub(super) hand_offs: f64,
    /// Whether the real rate is probably higher than `hand_offs`.
    pub(super) is_lower_bound: bool,
}

impl LockView {
    pub(super) fn key(&self) -> String {
        key_text(&self.row.key)
    }

    pub(super) fn holder(&self) -> String {
        self.row.holder.cell(self.row.shares.as_ref())
    }
}

/// The locks of one sample.
#[derive(Default)]
pub(crate) struct LockList {
    pub(super) locks: Vec<LockView>,
    /// The former holders of each lock that has any, even if it is free now.
    pub(super) former_holders: HashMap<Vec<u8>, Arc<[FormerHolder]>>,
}

/// Follows the locks from one sample to the next.
#[derive(Default)]
pub(crate) struct LockTracker(HashMap<Vec<u8>, LockHistory>);

impl LockTracker {
    pub(crate) fn list(&mut self, mut rows: Vec<LockRow>, now: Instant) -> LockList {
        let mut locks = Vec::with_capacity(rows.len());
        // The rows give their memory back as they move, because the screen still has the last list.
        while let Some(row) = rows.pop() {
            locks.push(self.view(Arc::new(row), now));
            if rows.len().is_multiple_of(ROWS_PER_SHRINK) {
                rows.shrink_to_fit();
            }
        }
        locks.reverse();
        self.0.retain(|_, history| history.is_fresh(now));
        let changed = self.0.iter().filter(|(_, history)| !history.former_holders.is_empty());
        let former_holders = changed.map(|(key, it)| (key.clone(), it.former_holders.clone()));
        LockList { locks, former_holders: former_holders.collect() }
    }

    fn view(&mut self, row: Arc<LockRow>, now: Instant) -> LockView {
        let history =
            self.0.entry(row.key.clone()).or_insert_with(|| LockHistory::new(row.clone(), now));
        history.update(&row, now);
        let key = key_text(&row.key);
        let holder = row.holder.cell(row.shares.as_ref());
        LockView {
            // A filter cannot contain a line break, so it never matches across the two.
            searched: format!("{key}\n{holder}").to_lowercase().into(),
            key_columns: columns(&key),
            holder_columns: columns(&holder),
            lease: history.lease(),
            hand_offs: history.hand_offs(),
            is_lower_bound: history.is_lower_bound(),
            row,
        }
    }
}
