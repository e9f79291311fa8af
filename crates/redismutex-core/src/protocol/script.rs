//! The scripts that execute requests.

use super::kinds::{flight, mutex, once, share};
use super::lua::{Gate, LuaFile};

/// Defines [`Script`] from the variants and their files.
macro_rules! scripts {
    (
        with_gate { $($(#[$gated_doc:meta])* $gated:ident: $gated_file:path,)* }
        without_gate { $($(#[$doc:meta])* $name:ident: $file:path,)* }
    ) => {
        /// A Lua script. Scripts that may grant a lock or report the failover pause have a
        /// [`Gate`].
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum Script {
            $($(#[$gated_doc])* $gated(Gate),)*
            $($(#[$doc])* $name,)*
        }

        const SCRIPT_COUNT: usize =
            3 * [$(stringify!($gated)),*].len() + [$(stringify!($name)),*].len();

        impl Script {
            /// Every script, with every gate.
            pub const ALL: [Self; SCRIPT_COUNT] = [
                $(Self::$gated(Gate::Off), Self::$gated(Gate::Server), Self::$gated(Gate::Slot),)*
                $(Self::$name,)*
            ];

            /// This script with the failover check `gate`, if it needs one.
            pub(crate) fn with_gate(self, gate: Gate) -> Self {
                match self {
                    $(Self::$gated(_) => Self::$gated(gate),)*
                    $(Self::$name)|* => self,
                }
            }

            fn file(self) -> (&'static LuaFile, Gate) {
                match self {
                    $(Self::$gated(gate) => (&$gated_file, gate),)*
                    $(Self::$name => (&$file, Gate::Off),)*
                }
            }
        }
    };
}

scripts! {
    with_gate {
        /// Takes the lock, or joins the queue.
        Acquire: mutex::ACQUIRE,
        /// Takes over a lock that its holder gave away.
        Adopt: mutex::ADOPT,
        /// Releases the lock to the next waiter, or leaves the queue.
        Release: mutex::RELEASE,
        /// Reads the holder and the waiters.
        Inspect: mutex::INSPECT,
        /// Takes a share of the lock, or joins the queue.
        AcquireShare: share::ACQUIRE,
        /// Takes over a share that its holder gave away, or turns a mutex into a share.
        AdoptShare: share::ADOPT,
        /// Releases a share, or leaves the queue.
        ReleaseShare: share::RELEASE,
        /// Lengthens or replaces the lease of a share.
        RenewShare: share::RENEW,
        /// Returns the result of a single flight, or else takes the lock or joins the queue.
        AcquireFlight: flight::ACQUIRE,
        /// As `AcquireFlight`, but does nothing if the result is above the bytes reserved for it.
        AcquireSmallFlight: flight::ACQUIRE_SMALL,
    }
    // These grant nothing, except the two that skip the pause, `LockOnly` and `ShareOnly`. The last
    // two cannot read the failover pause, so the engine checks their grants instead.
    without_gate {
        /// Lengthens a lease.
        Renew: mutex::RENEW,
        /// Checks that a lock is still ours.
        Confirm: mutex::CONFIRM,
        /// Sets or renews the key under the owner token of a stand-in.
        Reclaim: mutex::RECLAIM,
        /// Replaces the length of a lease.
        Extend: mutex::EXTEND,
        /// Any mutex operation on the lock key alone, if the companion keys are not accessible.
        LockOnly: mutex::LOCK_ONLY,
        /// Any operation of a share on the lock key alone, while its cluster slot moves.
        ShareOnly: share::SHARE_ONLY,
        /// Takes a free lock in spite of the failover pause.
        SkipPause: mutex::SKIP_PAUSE,
        /// Takes or adopts a share in spite of the failover pause.
        SkipPauseShare: share::SKIP_PAUSE,
        /// Begins the run that is due, unless that run has already begun.
        OnceBegin: once::BEGIN,
        /// Records the result of a run.
        OnceEnd: once::END,
        /// Stores the result of a single flight, and wakes its waiters.
        StoreResult: flight::STORE,
        /// Deletes the result of a single flight, and overtakes a running computation.
        Invalidate: flight::INVALIDATE,
    }
}

impl Script {
    /// Whether the reply may contain any bytes, so that a client must not decode it as text.
    pub fn has_binary_reply(self) -> bool {
        matches!(self, Self::AcquireFlight(_) | Self::AcquireSmallFlight(_))
    }

    /// If the reply may be large, the variant that answers [`flight::refused_length`] instead.
    pub(crate) fn with_small_reply(self) -> Option<Self> {
        let Self::AcquireFlight(gate) = self else { return None };
        Some(Self::AcquireSmallFlight(gate))
    }

    pub(crate) fn gate(self) -> Gate {
        self.file().1
    }

    /// The Lua source, for EVAL.
    pub fn source(self) -> &'static str {
        let (file, gate) = self.file();
        file.source(gate)
    }

    /// The SHA-1 digest, for EVALSHA.
    pub fn digest(self) -> &'static str {
        let (file, gate) = self.file();
        file.digest(gate)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_script_takes_an_instant_from_a_client() {
        for script in Script::ALL {
            // The end of a group is computed from the server's own TIME.
            let source = script.source().replace("'PXAT', text(group_end)", "");
            let absolute = ["EXAT", "PXAT", "EXPIREAT"];
            assert!(!absolute.iter().any(|word| source.contains(word)), "{script:?}");
        }
    }

    #[test]
    fn every_script_documents_keys_arguments_and_returns() {
        for script in Script::ALL {
            let text = script.file().0.text;
            let documents = ["KEYS", "ARGV[1]", "-- returns"].iter().all(|it| text.contains(it));
            assert!(documents, "{script:?}");
        }
    }

    #[test]
    fn every_placeholder_is_replaced() {
        for script in Script::ALL {
            assert!(!script.source().contains("'$"), "{script:?}");
        }
    }

    #[test]
    fn digest_is_the_sha1_of_the_source() {
        assert_eq!(Script::Renew.digest().len(), 40);
        assert_ne!(Script::Renew.digest(), Script::Extend.digest());
    }
}
