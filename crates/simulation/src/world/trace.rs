//! What happened, as lines for people. Written only where somebody will read them.

use crate::time::{MILLISECOND, Nanos};
use std::collections::VecDeque;

pub(crate) enum Trace {
    Off,
    /// Keeps this many of the last lines.
    On(usize, VecDeque<String>),
}

impl Trace {
    pub(crate) fn of_last(lines: usize) -> Self {
        Self::On(lines, VecDeque::new())
    }

    pub(crate) fn is_on(&self) -> bool {
        matches!(self, Self::On(..))
    }

    pub(crate) fn line(&mut self, now: Nanos, text: &str) {
        if let Self::On(kept, lines) = self {
            if lines.len() == *kept {
                lines.pop_front();
            }
            let (ms, ns) = (now / MILLISECOND, now % MILLISECOND);
            lines.push_back(format!("{ms:>7}.{ns:06} ms  {text}"));
        }
    }

    pub(crate) fn text(&self) -> String {
        match self {
            Self::Off => String::new(),
            Self::On(_, lines) => lines.iter().map(|line| format!("{line}\n")).collect(),
        }
    }
}
