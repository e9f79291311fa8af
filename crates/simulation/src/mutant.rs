//! The definition of a mutant.

use crate::fault_mix::FaultMix;
use redismutex_core::protocol::{Gate, assemble};
use redismutex_testkit::lua_syntax_error;
use std::path::{Path, PathBuf};

/// A deliberate bug that the simulation must detect.
#[derive(Debug)]
pub struct Mutant {
    pub name: &'static str,
    /// The fault mix that exposes the bug.
    pub fault_mix: FaultMix,
    /// Whether only runs with shares expose the bug.
    pub needs_shares: bool,
    /// Whether only runs with single flights expose the bug.
    pub needs_flights: bool,
    /// Whether only runs with timed locks expose the bug.
    pub needs_timed_locks: bool,
    pub place: MutationSite,
}

/// Where a mutant's bug is inserted.
#[derive(Debug)]
pub enum MutationSite {
    /// Edits a Lua file, in each script that includes it.
    Script(Edit),
    /// Changes the behaviour of the simulated environment.
    World(InjectedBug),
    /// Replaces an expression in a Rust file of the core.
    Source(Edit),
}

/// Replaces every match of a text. The number of matches is stated, so that a change of the source
/// cannot silently give a mutant another place.
#[derive(Clone, Copy, Debug)]
pub struct Edit {
    /// The path in the core's `src`.
    pub file: &'static str,
    /// A second Lua file with the same matches.
    twin: Option<&'static str>,
    /// The number of matches in each file.
    matches: usize,
    pub(crate) from: &'static str,
    pub(crate) to: &'static str,
}

impl Edit {
    const fn of_one_match(file: &'static str, from: &'static str, to: &'static str) -> Self {
        Self { file, twin: None, matches: 1, from, to }
    }

    /// Compares the matches in `file` with those that the edit states.
    fn check_matches(&self, file: &str, text: &str) -> Result<(), String> {
        let is_named = file == self.file || Some(file) == self.twin;
        let expected = if is_named { self.matches } else { 0 };
        let found = text.matches(self.from).count();
        match found == expected {
            true => Ok(()),
            false => Err(format!("{file} has `{}` {found} times instead of {expected}", self.from)),
        }
    }

    /// A server gets assembled scripts, so no other Lua file may match. Each edited file must still
    /// compile, or the mutant would count as detected without having run.
    fn check_scripts(&self) -> Result<(), String> {
        let mut files = lua_files(&core_path("protocol"));
        files.extend([self.file].into_iter().chain(self.twin).map(String::from));
        for file in files {
            let text = read_core(&file)?;
            let is_code = |line: &&str| !line.trim_start().starts_with("--");
            let code: String = text.split_inclusive('\n').filter(is_code).collect();
            self.check_matches(&file, &code)?;
            if code.contains(self.from) {
                let edited = assemble(&text, Gate::Server).replace(self.from, self.to);
                if let Some(error) = lua_syntax_error(&edited) {
                    return Err(format!("{file} does not compile: {error}"));
                }
            }
        }
        Ok(())
    }
}

/// A bug that a mutant adds to the simulated environment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InjectedBug {
    /// No timer watches a deadline.
    NoTimer,
    /// Unanswered requests count as successful when their connection closes.
    SilenceIsSuccess,
    /// Unanswered requests count as never sent when their connection closes.
    SilenceIsNotSent,
    /// A replica of the new primary returns to the old primary, which was never demoted.
    /// It acknowledges the grants of the old primary, so both primaries can grant the same lock.
    ReplicaReturns,
    /// The first check that has travelled with a write stands for all later ones of its connection.
    CheckIsReused,
    /// The Sentinels list one replica of two, so that one is enough to confirm the primary.
    OneReplicaIsListed,
    /// A Sentinel lists no others, so that it confirms the primary without hearing any.
    SentinelHasNoPeers,
    /// A Sentinel confirms the primary for its own `down-after-milliseconds`.
    DownAfterConfirms,
    /// A Sentinel reports no `last-ping-sent`, so that its start counts as a reply from all.
    StartCountsAsReply,
    /// A Sentinel whose pings are answered counts as informed of a failover.
    PingCountsAsHello,
    /// The first hellos after a partition count.
    CutIsForgotten,
    /// The hellos in a client's first reading of a Sentinel count.
    FirstHellosCount,
    /// A question goes to the server that the client is connected to.
    QuestionSkipsLookUp,
    /// A replica that has closed its link stays listed, as a silent one does.
    ClosedLinkIsSilent,
    /// The user's own client reports every renewal as successful.
    ExternalRenewalNeverFails,
    /// No `external::Cleanup` is run.
    ExternalCleanupIsSkipped,
    /// A timed lock is lengthened and restored outside a block as it is inside one.
    BareLockRestoresAsBlock,
    /// A timed lock is extended without its guard, and so is not restored.
    HeartbeatGoesByToken,
}

/// A mutant whose text `from` occurs once in the Lua `file`.
pub(crate) const fn script(
    name: &'static str,
    fault_mix: FaultMix,
    file: &'static str,
    from: &'static str,
    to: &'static str,
) -> Mutant {
    Mutant {
        name,
        fault_mix,
        needs_shares: false,
        needs_flights: false,
        needs_timed_locks: false,
        place: MutationSite::Script(Edit::of_one_match(file, from, to)),
    }
}

pub(crate) const fn share_script(
    name: &'static str,
    fault_mix: FaultMix,
    file: &'static str,
    from: &'static str,
    to: &'static str,
) -> Mutant {
    Mutant { needs_shares: true, ..script(name, fault_mix, file, from, to) }
}

pub(crate) const fn world(
    name: &'static str,
    fault_mix: FaultMix,
    injected_bug: InjectedBug,
) -> Mutant {
    Mutant {
        name,
        fault_mix,
        needs_shares: false,
        needs_flights: false,
        needs_timed_locks: false,
        place: MutationSite::World(injected_bug),
    }
}

/// A mutant whose expression `from` occurs once in the Rust `file`.
pub(crate) const fn source(
    name: &'static str,
    fault_mix: FaultMix,
    file: &'static str,
    from: &'static str,
    to: &'static str,
) -> Mutant {
    Mutant {
        name,
        fault_mix,
        needs_shares: false,
        needs_flights: false,
        needs_timed_locks: false,
        place: MutationSite::Source(Edit::of_one_match(file, from, to)),
    }
}

impl Mutant {
    pub(crate) const fn in_timed_locks(self) -> Self {
        Self { needs_timed_locks: true, ..self }
    }

    pub(crate) const fn in_flights(self) -> Self {
        Self { needs_flights: true, ..self }
    }

    /// For a script whose text occurs more than once.
    pub(crate) const fn with_matches(self, matches: usize) -> Self {
        let MutationSite::Script(edit) = self.place else { panic!("not a mutant of a script") };
        Self { place: MutationSite::Script(Edit { matches, ..edit }), ..self }
    }

    /// For a script whose text occurs in a second `file`.
    pub(crate) const fn also_in(self, file: &'static str) -> Self {
        let MutationSite::Script(edit) = self.place else { panic!("not a mutant of a script") };
        Self { place: MutationSite::Script(Edit { twin: Some(file), ..edit }), ..self }
    }

    /// Whether its runs end with the recovery. The other mutants have to show before it.
    pub(crate) fn needs_recovery(&self) -> bool {
        self.name.starts_with("recovery: ")
    }

    /// Whether the servers of its runs deny something. Those of the other mutants never do.
    pub(crate) fn needs_denials(&self) -> bool {
        self.name.starts_with("denial: ")
    }

    pub(crate) fn script(&self, source: &str) -> String {
        match self.place {
            MutationSite::Script(Edit { from, to, .. }) => source.replace(from, to),
            _ => source.to_owned(),
        }
    }

    /// Checks that the mutant fits today's source.
    ///
    /// # Errors
    /// A message that names the mutant, the file and what is wrong.
    pub fn check(&self) -> Result<(), String> {
        let checked = match self.place {
            MutationSite::Script(edit) => edit.check_scripts(),
            MutationSite::World(_) => Ok(()),
            MutationSite::Source(edit) => {
                read_core(edit.file).and_then(|text| edit.check_matches(edit.file, &text))
            }
        };
        checked.map_err(|why| format!("the mutant `{}`: {why}", self.name))
    }
}

fn core_path(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../redismutex-core/src").join(file)
}

fn read_core(file: &str) -> Result<String, String> {
    std::fs::read_to_string(core_path(file)).map_err(|error| format!("{file}: {error}"))
}

/// The Lua files below `directory`, as paths in the core's `src`.
fn lua_files(directory: &Path) -> Vec<String> {
    let mut files = Vec::new();
    for path in std::fs::read_dir(directory).into_iter().flatten().flatten().map(|it| it.path()) {
        if path.is_dir() {
            files.extend(lua_files(&path));
        } else if path.extension().is_some_and(|it| it == "lua")
            && let Ok(file) = path.strip_prefix(core_path(""))
        {
            files.push(file.to_string_lossy().replace('\\', "/"));
        }
    }
    files
}
