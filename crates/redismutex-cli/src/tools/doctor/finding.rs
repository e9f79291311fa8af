//! What a check has found, and what that means for locks.

use super::cure::Cure;

/// The effect of a finding on locks, from the mildest to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Passed,
    /// A limit of this kind of set-up.
    Limit,
    /// A second holder that the defaults leave at this kind of set-up. A terminal always shows it.
    RemainingRisk,
    Unchecked,
    /// Locks are slower, lack a feature, or stop in an incident that they could survive.
    Slows,
    /// A restart or a failover can end a lock that is held.
    LosesLocks,
    /// A protection is missing.
    TwoHolders,
    /// New locks are refused now.
    Blocks(Blocker),
}

/// A reason why new locks are refused. If there are several, the verdict names the last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Blocker {
    NoMajority,
    /// The URL has `grant_at_once`, so the pause may not apply to it.
    SkippablePause,
    /// The keys without longer leases have opened.
    KeyPause,
    /// The other shards of the cluster may work.
    ShardPause,
    Pause,
    Servers,
    TestLock,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Level {
    Ok,
    Warning,
    /// It makes the exit code 1.
    Remedy,
}

impl Kind {
    pub(super) fn level(self) -> Level {
        match self {
            Self::Passed | Self::Limit | Self::RemainingRisk => Level::Ok,
            Self::Unchecked | Self::Slows | Self::LosesLocks => Level::Warning,
            Self::TwoHolders | Self::Blocks(_) => Level::Remedy,
        }
    }

    /// The field `kind` in JSON.
    pub(super) fn name(self) -> Option<&'static str> {
        match self {
            Self::Passed => None,
            Self::Limit | Self::RemainingRisk => Some("inherent"),
            Self::Unchecked => Some("unchecked"),
            Self::Slows => Some("slows"),
            Self::LosesLocks => Some("loses_locks"),
            Self::TwoHolders => Some("two_holders"),
            Self::Blocks(_) => Some("blocks"),
        }
    }

    pub(super) fn is_problem(self) -> bool {
        self > Self::Unchecked
    }
}

impl Blocker {
    pub(super) fn is_pause(self) -> bool {
        matches!(self, Self::SkippablePause | Self::KeyPause | Self::ShardPause | Self::Pause)
    }
}

impl Level {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warning => "warning",
            Self::Remedy => "remedy",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Finding {
    pub(super) kind: Kind,
    /// For a check that has passed, this should fit one line of a terminal.
    pub(super) text: String,
    /// The cures in words. It is withheld with them.
    pub(super) hint: Option<String>,
    pub(super) cures: Vec<Cure>,
    /// The details, which a terminal shows below the table.
    pub(super) notes: Vec<String>,
}

impl Finding {
    pub(super) fn new(kind: Kind, text: impl Into<String>) -> Self {
        Self { kind, text: text.into(), hint: None, cures: Vec::new(), notes: Vec::new() }
    }

    pub(super) fn ok(text: impl Into<String>) -> Self {
        Self::new(Kind::Passed, text)
    }

    pub(super) fn unchecked(why: impl std::fmt::Display) -> Self {
        Self::new(Kind::Unchecked, format!("could not be checked: {why}"))
    }

    /// The servers refuse new locks.
    pub(super) fn blocks(text: impl Into<String>) -> Self {
        Self::new(Kind::Blocks(Blocker::Servers), text)
    }

    pub(super) fn with_hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }

    pub(super) fn with_cures(self, cures: impl IntoIterator<Item = Cure>) -> Self {
        Self { cures: cures.into_iter().collect(), ..self }
    }

    pub(super) fn with_notes(self, notes: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self { notes: notes.into_iter().map(Into::into).collect(), ..self }
    }

    /// Whether the two differ at most in the servers that their cures address.
    pub(super) fn reads_like(&self, other: &Self) -> bool {
        let statement = |it: &Self| it.cures.first().and_then(|cure| cure.statement.clone());
        self.kind == other.kind
            && self.text == other.text
            && self.hint == other.hint
            && self.notes == other.notes
            && statement(self) == statement(other)
    }
}

/// The check `pause`, by its name in JSON.
pub(super) const PAUSE: &str = "settling";

/// One line of the report: a finding, and where it holds.
#[derive(Clone, Debug)]
pub(super) struct Row {
    pub(super) check: &'static str,
    /// The name of the requirement that is broken.
    pub(super) requirement: Option<&'static str>,
    /// The `host:port` of each server at which it holds.
    pub(super) servers: Vec<String>,
    /// The names that are shown before the text, unless it holds at every primary.
    pub(super) subject: Option<String>,
    pub(super) finding: Finding,
    /// The cures at all of `servers`.
    pub(super) cures: Vec<Cure>,
}

impl Row {
    /// A row about the whole set-up.
    pub(super) fn general(check: &'static str, finding: Finding) -> Self {
        let cures = finding.cures.clone();
        Self { check, requirement: None, servers: Vec::new(), subject: None, finding, cures }
    }

    pub(super) fn kind(&self) -> Kind {
        self.finding.kind
    }

    /// The name of the check in the table.
    pub(super) fn title(&self) -> &'static str {
        if self.check == PAUSE { "pause" } else { self.check }
    }
}

/// The items in their order, each once.
pub(super) fn distinct<T: PartialEq>(items: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut list = Vec::new();
    for item in items {
        if !list.contains(&item) {
            list.push(item);
        }
    }
    list
}
