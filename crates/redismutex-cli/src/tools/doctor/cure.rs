//! Advice as a value, so that it can be tried on a copy of the survey before it is printed.

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cure {
    pub(super) change: Change,
    /// The lines for a shell. There are none if the server offers no command for the change.
    pub(super) commands: Vec<String>,
    /// The change without a server's address, for a text that has no room for the commands.
    pub(super) statement: Option<String>,
}

/// The name and the value of a server's setting.
pub(super) type Setting = (&'static str, &'static str);

/// The change that a cure makes in the survey. `at` is the index of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Settings {
        at: usize,
        settings: Vec<Setting>,
    },
    /// The Sentinel forgets the servers that are down, and counts `replicas`.
    SentinelReset {
        at: usize,
        replicas: u32,
    },
    Urls {
        urls: Vec<String>,
        /// Whether an `acknowledged_by` is gone that allows no lock. No other cure may add a risk
        /// of two holders, and the hint has to state this one.
        adds_risk: bool,
    },
    /// The survey has no ACL. The rules are those that the server itself has just refused.
    Acl,
    /// The pause ends by itself.
    Wait,
}

impl Cure {
    /// A note on the part that the user has to add, because the commands never show a secret.
    pub(super) fn caveat(&self) -> Option<&'static str> {
        match self.change {
            _ if self.commands.is_empty() => None,
            Change::Urls { .. } => Some("Add your login to that URL, and give it to all clients."),
            Change::Wait => Some("Add any --url and login that you gave to doctor."),
            Change::Settings { .. } | Change::SentinelReset { .. } | Change::Acl => {
                Some("If needed, give each redis-cli --user NAME --askpass or --cacert FILE.")
            }
        }
    }
}
