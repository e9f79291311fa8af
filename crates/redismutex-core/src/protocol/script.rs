//! The scripts, by what they do.

use super::lua::{Gate, assemble};
use std::sync::OnceLock;

/// A script.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Script {
    /// Take the lock, or wait in the queue.
    Acquire,
    /// Keep a lease alive: only ever lengthens it.
    Renew,
    /// Give a lease another length.
    Extend,
    /// Give the lock back, or give up waiting.
    Release,
    /// Take over a lock that its holder gave away.
    Adopt,
    /// Look at a lock.
    Inspect,
    /// Begin the run that is due, if nobody has.
    OnceBegin,
    /// Note how a run ended.
    OnceEnd,
    /// All that locks need with the lock's key alone, where the companions cannot be touched.
    LockOnly,
    /// [`Acquire`](Self::Acquire) from a server that may have forgotten grants.
    AcquireSettling,
    /// [`Release`](Self::Release) at a server that may have forgotten grants.
    ReleaseSettling,
    /// [`Adopt`](Self::Adopt) at a server that may have forgotten grants.
    AdoptSettling,
    /// [`AcquireSettling`](Self::AcquireSettling) in a cluster: each slot may have forgotten
    /// grants.
    AcquireInSlot,
    /// [`ReleaseSettling`](Self::ReleaseSettling) in a cluster.
    ReleaseInSlot,
    /// [`AdoptSettling`](Self::AdoptSettling) in a cluster.
    AdoptInSlot,
    /// [`Inspect`](Self::Inspect) at a server that may have forgotten grants.
    InspectSettling,
    /// [`InspectSettling`](Self::InspectSettling) in a cluster.
    InspectInSlot,
}

impl Script {
    /// All scripts.
    pub const ALL: [Self; 17] = [
        Self::Acquire,
        Self::Renew,
        Self::Extend,
        Self::Release,
        Self::Adopt,
        Self::Inspect,
        Self::OnceBegin,
        Self::OnceEnd,
        Self::LockOnly,
        Self::AcquireSettling,
        Self::ReleaseSettling,
        Self::AdoptSettling,
        Self::AcquireInSlot,
        Self::ReleaseInSlot,
        Self::AdoptInSlot,
        Self::InspectSettling,
        Self::InspectInSlot,
    ];

    /// The script in full.
    pub fn source(self) -> &'static str {
        static SOURCES: [OnceLock<String>; Script::ALL.len()] =
            [const { OnceLock::new() }; Script::ALL.len()];
        let (file, gate) = match self {
            Self::Acquire => (include_str!("../mutex/acquire.lua"), Gate::Off),
            Self::AcquireSettling | Self::AcquireInSlot => {
                (include_str!("../mutex/acquire.lua"), Gate::On)
            }
            Self::Release => (include_str!("../mutex/release.lua"), Gate::Off),
            Self::ReleaseSettling | Self::ReleaseInSlot => {
                (include_str!("../mutex/release.lua"), Gate::On)
            }
            Self::Adopt => (include_str!("../mutex/adopt.lua"), Gate::Off),
            Self::AdoptSettling | Self::AdoptInSlot => {
                (include_str!("../mutex/adopt.lua"), Gate::On)
            }
            Self::Extend => (include_str!("../mutex/extend.lua"), Gate::Off),
            Self::Renew => (include_str!("../mutex/renew.lua"), Gate::Off),
            Self::Inspect | Self::InspectSettling | Self::InspectInSlot => {
                (include_str!("../mutex/inspect.lua"), Gate::Off)
            }
            Self::OnceBegin => (include_str!("../mutex/once_begin.lua"), Gate::Off),
            Self::OnceEnd => (include_str!("../mutex/once_end.lua"), Gate::Off),
            Self::LockOnly => (include_str!("../mutex/lock_only.lua"), Gate::Off),
        };
        SOURCES[self as usize].get_or_init(|| assemble(file, gate))
    }

    /// The digest by which a server knows the script.
    pub fn digest(self) -> &'static str {
        static DIGESTS: [OnceLock<String>; Script::ALL.len()] =
            [const { OnceLock::new() }; Script::ALL.len()];
        DIGESTS[self as usize]
            .get_or_init(|| sha1_smol::Sha1::from(self.source()).digest().to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_script_takes_an_instant_from_a_client() {
        for script in Script::ALL {
            let absolute = ["EXAT", "PXAT", "EXPIREAT"];
            assert!(!absolute.iter().any(|word| script.source().contains(word)), "{script:?}");
        }
    }

    #[test]
    fn every_script_documents_keys_arguments_and_returns() {
        for script in Script::ALL {
            let source = script.source();
            let documents = ["KEYS", "ARGV[1]", "-- returns"].iter().all(|it| source.contains(it));
            assert!(documents, "{script:?}");
        }
    }

    #[test]
    fn digest_is_the_sha1_of_the_source() {
        assert_eq!(Script::Renew.digest().len(), 40);
        assert_ne!(Script::Renew.digest(), Script::Extend.digest());
    }
}
