//! The form of a requirement, and of a check.

use crate::tools::doctor::advice::with_settings;
use crate::tools::doctor::finding::{Finding, Kind};
use crate::tools::doctor::host::{Evidence, Host};

/// An entry of the list at the end of `doctor --help`.
pub(super) struct Requirement {
    /// The field `requirement` in JSON, which must not change. For a setting, it is that name.
    pub(super) name: &'static str,
    /// The required setting or state, as a sentence of the help without its full stop.
    pub(super) wanted: &'static str,
    pub(super) harm: &'static str,
    pub(super) checks: &'static [Check],
}

pub(super) struct Check {
    /// The name of its rows.
    pub(super) row: &'static str,
    pub(super) judge: Judge,
}

/// Selects the servers at which a check is made.
type Applies = fn(Host<'_>) -> bool;

pub(super) fn read_primaries(host: Host<'_>) -> bool {
    host.is_read_primary()
}

pub(super) fn read_servers(host: Host<'_>) -> bool {
    host.is_read_server()
}

pub(super) enum Judge {
    OnePerServer(Applies, fn(Host<'_>) -> Option<Finding>),
    ManyPerServer(Applies, fn(Host<'_>) -> Vec<Finding>),
    WholeSetUp(fn(Evidence<'_>) -> Option<Finding>),
}

impl Check {
    /// A check with at most one finding at each server to which it `applies`.
    pub(super) const fn one(
        row: &'static str,
        applies: Applies,
        judge: fn(Host<'_>) -> Option<Finding>,
    ) -> Self {
        Self { row, judge: Judge::OnePerServer(applies, judge) }
    }

    /// A check with any number of findings at each server to which it `applies`.
    pub(super) const fn many(
        row: &'static str,
        applies: Applies,
        judge: fn(Host<'_>) -> Vec<Finding>,
    ) -> Self {
        Self { row, judge: Judge::ManyPerServer(applies, judge) }
    }

    pub(super) const fn whole(
        row: &'static str,
        judge: fn(Evidence<'_>) -> Option<Finding>,
    ) -> Self {
        Self { row, judge: Judge::WholeSetUp(judge) }
    }
}

impl Requirement {
    /// The entry in the help: the requirement, the harm of breaking it, and its row.
    pub(super) fn description(&self) -> String {
        let Self { wanted, harm, checks, .. } = self;
        format!("{wanted}. Otherwise, {harm}. Its row is `{}`.", checks[0].row)
    }

    /// The finding that gives the `fact`, and then the harm.
    pub(super) fn broken(&self, kind: Kind, fact: &str) -> Finding {
        Finding::new(kind, format!("{fact}: {}", self.harm))
    }

    /// The finding for this setting at `host`, unless it has the `wanted` value.
    pub(super) fn unless_set(
        &self,
        host: Host<'_>,
        wanted: &'static str,
        kind: Kind,
    ) -> Option<Finding> {
        let name = self.name;
        let Some(value) = host.setting(name) else {
            let why = format!("the server does not show {name}, which should be {wanted}");
            return Some(Finding::unchecked(why));
        };
        let finding = self.broken(kind, &format!("{name} is {value}"));
        (value != wanted).then(|| with_settings(finding, host, &[(name, wanted)]))
    }

    /// The value of this setting at `host`, as a number.
    pub(super) fn number_at(&self, host: Host<'_>) -> Option<u64> {
        host.setting(self.name)?.parse().ok()
    }
}
