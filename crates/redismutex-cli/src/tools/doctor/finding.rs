//! The finding of one check of `doctor`: one row of its report.

use super::cure::Cure;
use super::requirements::Requirement;

/// The check `pause`, by its name in JSON.
pub(super) const PAUSE: &str = "settling";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Severity {
    Ok,
    /// Locks work, with a limitation or a risk.
    Warning,
    /// Locks cannot be trusted until the remedy in the text is applied.
    Remedy,
}

/// The kind of a finding: its effect on locks, from the mildest to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    /// A limit of this kind of set-up, which no setting removes.
    Inherent,
    Unchecked,
    /// Locks are slower, lack a feature, or stop in an incident that they could survive.
    Slows,
    /// A restart or a failover can end a lock that is held.
    LosesLocks,
    TwoHolders,
    /// New locks are refused now.
    Blocks(Blocker),
}

/// A reason why new locks are refused. If there are several, the verdict names the last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Blocker {
    Servers,
    NoMajority,
    /// The URL has `grant_at_once`, so the pause may not apply to it.
    SkippablePause,
    /// The other shards of the cluster may work.
    ShardPause,
    Pause,
    TestLock,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Finding {
    pub(super) level: Severity,
    /// `None` if the check has passed.
    pub(super) kind: Option<Kind>,
    pub(super) check: &'static str,
    /// The name of the requirement that is broken.
    pub(super) requirement: Option<&'static str>,
    /// The servers of which the text is true.
    pub(super) servers: Vec<String>,
    /// The name that is shown before the text, if the servers differ.
    pub(super) subject: Option<String>,
    /// For an `ok`, this should fit one line of a terminal.
    pub(super) text: String,
    /// The cures in words. It is dropped with them.
    pub(super) hint: Option<String>,
    pub(super) cures: Vec<Cure>,
    /// The details, which a terminal shows below the table.
    pub(super) note: Option<String>,
}

impl Finding {
    pub(super) fn ok(check: &'static str, text: impl Into<String>) -> Self {
        Self {
            level: Severity::Ok,
            kind: None,
            check,
            requirement: None,
            servers: Vec::new(),
            subject: None,
            text: text.into(),
            hint: None,
            cures: Vec::new(),
            note: None,
        }
    }

    pub(super) fn warning(kind: Kind, check: &'static str, text: impl Into<String>) -> Self {
        Self { level: Severity::Warning, kind: Some(kind), ..Self::ok(check, text) }
    }

    pub(super) fn remedy(kind: Kind, check: &'static str, text: impl Into<String>) -> Self {
        Self { level: Severity::Remedy, ..Self::warning(kind, check, text) }
    }

    pub(super) fn unchecked(check: &'static str, why: impl std::fmt::Display) -> Self {
        Self::warning(Kind::Unchecked, check, format!("could not be checked: {why}"))
    }

    pub(super) fn inherent(self) -> Self {
        Self { level: Severity::Ok, kind: Some(Kind::Inherent), ..self }
    }

    pub(super) fn breaking(self, requirement: &Requirement) -> Self {
        Self { requirement: Some(requirement.name), ..self }
    }

    pub(super) fn with_hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }

    pub(super) fn with_cures(mut self, cures: impl IntoIterator<Item = Cure>) -> Self {
        self.cures.extend(cures);
        self
    }

    pub(super) fn with_note(self, note: impl Into<String>) -> Self {
        let note = match self.note {
            Some(earlier) => format!("{earlier}; {}", note.into()),
            None => note.into(),
        };
        Self { note: Some(note), ..self }
    }

    /// Records the server, unless the check has named others.
    pub(super) fn at(mut self, server: &str) -> Self {
        if self.servers.is_empty() {
            self.servers.push(server.into());
        }
        self
    }

    /// Shows the name of a server before the text and the note.
    pub(super) fn of(self, name: &str) -> Self {
        let note = self.note.as_ref().map(|note| format!("{name}: {note}"));
        Self { subject: Some(name.into()), note, ..self.at(name) }
    }

    /// The text with its subject and its hint.
    pub(super) fn sentence(&self) -> String {
        let subject = self.subject.as_ref().map(|it| format!("{it}: ")).unwrap_or_default();
        let hint = self.hint.as_ref().map(|it| format!("; hint: {it}")).unwrap_or_default();
        format!("{subject}{}{hint}", self.text)
    }

    pub(super) fn reads_like(&self, other: &Self) -> bool {
        self.check == other.check && self.sentence() == other.sentence() && self.note == other.note
    }

    /// Takes over the servers and the cures of a finding that reads the same.
    pub(super) fn absorb(&mut self, other: Self) {
        add_new(&mut self.servers, other.servers);
        add_new(&mut self.cures, other.cures);
    }

    /// The name of the check in the table.
    pub(super) fn title(&self) -> &'static str {
        if self.check == PAUSE { "pause" } else { self.check }
    }

    pub(super) fn level_name(&self) -> &'static str {
        match self.level {
            Severity::Ok => "ok",
            Severity::Warning => "warning",
            Severity::Remedy => "remedy",
        }
    }
}

impl Kind {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Inherent => "inherent",
            Self::Unchecked => "unchecked",
            Self::Slows => "slows",
            Self::LosesLocks => "loses_locks",
            Self::TwoHolders => "two_holders",
            Self::Blocks(_) => "blocks",
        }
    }
}

/// The findings of the named servers: once if they read the same on all, or else with each name.
pub(super) fn merged(found: impl IntoIterator<Item = (String, Vec<Finding>)>) -> Vec<Finding> {
    let found: Vec<_> = found.into_iter().collect();
    let is_equal = |one: &[Finding], other: &[Finding]| {
        one.len() == other.len() && one.iter().zip(other).all(|(one, other)| one.reads_like(other))
    };
    let is_uniform = found.windows(2).all(|pair| is_equal(&pair[0].1, &pair[1].1));
    let mut findings: Vec<Finding> = Vec::new();
    for (name, all) in found {
        for (at, finding) in all.into_iter().enumerate() {
            match findings.get_mut(at) {
                Some(first) if is_uniform => first.absorb(finding.at(&name)),
                _ if is_uniform => findings.push(finding.at(&name)),
                _ => findings.push(finding.of(&name)),
            }
        }
    }
    findings
}

pub(super) fn add_new<T: PartialEq>(list: &mut Vec<T>, items: impl IntoIterator<Item = T>) {
    for item in items {
        if !list.contains(&item) {
            list.push(item);
        }
    }
}
