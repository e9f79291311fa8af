//! The cells with two holders among those that only the long run plays.

use super::cell::{Cell, Holder, HolderState, Rival};
use super::{Holders, PlayedCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

const HOLDERS: [Holder; 2] = [Holder::Guard, Holder::DroppedLock];
const COLUMNS: usize = HOLDERS.len() * HolderState::ALL.len();
/// Stands for a column without a rival.
const NONE: char = '-';

/// A row for each combination of servers, settings and events. It has a column for each holder and
/// state, with a letter for each rival that gets the held lock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LongRecord(BTreeMap<String, [BTreeSet<char>; COLUMNS]>);

fn column(cell: &Cell) -> usize {
    cell.holder as usize * HolderState::ALL.len() + cell.state as usize
}

fn letter(rival: Rival) -> char {
    char::from(b'a' + rival as u8)
}

impl LongRecord {
    /// Reads what `Display` has written.
    ///
    /// # Panics
    /// If a line is neither a comment nor a row.
    pub fn parse(text: &str) -> Self {
        let row = |line: &str| {
            let (name, columns) = line.split_once(": ").expect("a row has a name");
            let rivals = |column: &str| column.chars().filter(|it| *it != NONE).collect();
            let columns: Vec<_> = columns.split(' ').map(rivals).collect();
            (name.to_owned(), columns.try_into().expect("a row has all columns"))
        };
        Self(text.lines().filter(|line| !line.starts_with('#')).map(row).collect())
    }

    pub fn has_two_holders(&self, cell: &Cell) -> bool {
        self.0.get(&cell.row()).is_some_and(|row| row[column(cell)].contains(&letter(cell.rival)))
    }

    /// Records the outcome of a cell, and returns whether that differs from the recorded one.
    pub fn update(&mut self, played: &PlayedCell) -> bool {
        let cell = &played.cell;
        let has_two = played.holders == Holders::Two;
        if cell.is_basic() || has_two == self.has_two_holders(cell) {
            return false;
        }
        let rivals = &mut self.0.entry(cell.row()).or_default()[column(cell)];
        if has_two { rivals.insert(letter(cell.rival)) } else { rivals.remove(&letter(cell.rival)) }
    }
}

impl fmt::Display for LongRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "# Further cells with two holders: `UPDATE=1 cargo xtask slow simulate --arrivals`."
        )?;
        writeln!(f, "# Columns: each of {HOLDERS:?} as {:?}.", HolderState::ALL)?;
        writeln!(f, "# Each has the rivals that get the held lock:")?;
        for rival in Rival::ALL {
            writeln!(f, "#   {} {rival:?}", letter(rival))?;
        }
        for (name, row) in self.0.iter().filter(|(_, row)| row.iter().any(|it| !it.is_empty())) {
            let word = |rivals: &BTreeSet<char>| match rivals.is_empty() {
                true => NONE.to_string(),
                false => rivals.iter().collect(),
            };
            writeln!(f, "{name}: {}", row.each_ref().map(word).join(" "))?;
        }
        Ok(())
    }
}
