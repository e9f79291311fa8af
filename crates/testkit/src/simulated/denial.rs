//! Commands and keys that a server denies to its clients, with the errors of Valkey 9.1. Those of
//! Redis 7.2 differ only in that they name a failed script's digest.

/// The prefix of an ACL's error inside a script, where the code is ERR and not NOPERM.
const IN_SCRIPT: &str = "ERR ACL failure in script:";
/// The error for a command that only scripts may not call.
const NOT_FROM_SCRIPT: &str = "ERR This Redis command is not allowed from script";
/// The commands whose arguments are channels, which no rule about keys denies.
const PUBSUB: [&[u8]; 3] = [b"PUBLISH", b"SPUBLISH", b"PUBSUB"];

/// A rule by which a server denies a part of what the scripts need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denial {
    /// The ACL has `-time`.
    Time,
    /// The ACL has `-@sortedset`.
    SortedSets,
    /// The ACL allows the locks, but no key that begins with `redismutex:`.
    CompanionKeys,
    /// The ACL has `-eval`, and allows `EVALSHA`.
    Eval,
    /// The ACL allows every key but the era records, the lineage records and the declared leases.
    EraRecord,
    /// Scripts may not call `INFO`, which clients still get in full.
    InfoInScripts,
}

/// The sender of a command. A [`Denial`] has another error inside a script.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Caller {
    #[default]
    Client,
    Script,
}

impl Denial {
    pub const ALL: [Self; 6] = [
        Self::Time,
        Self::SortedSets,
        Self::CompanionKeys,
        Self::Eval,
        Self::EraRecord,
        Self::InfoInScripts,
    ];

    /// The error for the command `name`, in upper case, if this rule denies it or one of its
    /// `keys`.
    pub(super) fn error(self, caller: Caller, name: &[u8], keys: &[&[u8]]) -> Option<String> {
        if self == Self::InfoInScripts {
            let is_denied = caller == Caller::Script && name == b"INFO";
            return is_denied.then(|| NOT_FROM_SCRIPT.to_owned());
        }
        let cause = if self.denies_command(name) {
            let name = String::from_utf8_lossy(name).to_lowercase();
            format!("User default has no permissions to run the '{name}' command")
        } else if !PUBSUB.contains(&name) && keys.iter().any(|key| self.denies_key(key)) {
            "No permissions to access a key".to_owned()
        } else {
            return None;
        };
        Some(match caller {
            Caller::Client => format!("NOPERM {cause}"),
            Caller::Script => format!("{IN_SCRIPT} {cause}"),
        })
    }

    fn denies_command(self, name: &[u8]) -> bool {
        match self {
            Self::Time => name == b"TIME",
            Self::SortedSets => name.starts_with(b"Z"),
            Self::Eval => name == b"EVAL",
            Self::CompanionKeys | Self::EraRecord | Self::InfoInScripts => false,
        }
    }

    fn denies_key(self, key: &[u8]) -> bool {
        match self {
            Self::CompanionKeys => key.starts_with(b"redismutex:"),
            Self::EraRecord => {
                [&b"}:era"[..], b"}:lineage", b"}:leases"].iter().any(|it| key.ends_with(it))
            }
            Self::Time | Self::SortedSets | Self::Eval | Self::InfoInScripts => false,
        }
    }
}

/// The reply of a script that `error` has aborted. A denial gets the place in the script, whose
/// words could change how a client classifies it.
pub(super) fn raised(error: &str) -> String {
    match error.starts_with(IN_SCRIPT) {
        true => format!("{error} script: on @user_script:1."),
        false => error.to_owned(),
    }
}
