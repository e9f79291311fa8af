//! The scripts of the last release, which some processes of a mixed fleet still run.

use redismutex_core::protocol::{Gate, Script};
use redismutex_testkit::{LoadedScript, Reply, SimulatedServer, released_script};
use std::collections::BTreeMap;

/// The released scripts that one server has compiled, by file name and failover check.
#[derive(Default)]
pub(crate) struct ReleasedScripts(BTreeMap<(&'static str, bool), LoadedScript>);

impl ReleasedScripts {
    /// The released version of `script`, which takes the same keys and arguments. `None` if
    /// that release has none.
    pub(crate) fn of(
        &mut self,
        machine: &mut SimulatedServer,
        script: Script,
    ) -> Option<LoadedScript> {
        let (name, gate) = match script {
            Script::Acquire(gate) => ("acquire.lua", gate),
            Script::Adopt(gate) => ("adopt.lua", gate),
            Script::Release(gate) => ("release.lua", gate),
            Script::Inspect(gate) => ("inspect.lua", gate),
            Script::Renew => ("renew.lua", Gate::Off),
            Script::Extend => ("extend.lua", Gate::Off),
            Script::LockOnly => ("lock_only.lua", Gate::Off),
            Script::SkipPause => ("skip_pause.lua", Gate::Off),
            Script::OnceBegin => ("once_begin.lua", Gate::Off),
            Script::OnceEnd => ("once_end.lua", Gate::Off),
            Script::AcquireShare(gate) => ("share/acquire.lua", gate),
            Script::AdoptShare(gate) => ("share/adopt.lua", gate),
            Script::ReleaseShare(gate) => ("share/release.lua", gate),
            Script::RenewShare(gate) => ("share/renew.lua", gate),
            Script::ShareOnly => ("share/share_only.lua", Gate::Off),
            Script::AcquireFlight(gate) => ("flight/acquire.lua", gate),
            Script::AcquireSmallFlight(gate) => ("flight/acquire_small.lua", gate),
            Script::StoreResult => ("flight/store.lua", Gate::Off),
            Script::Invalidate => ("flight/invalidate.lua", Gate::Off),
            Script::SkipPauseShare => ("share/skip_pause.lua", Gate::Off),
            Script::Confirm | Script::Reclaim => return None,
        };
        Some(self.load(machine, name, gate != Gate::Off))
    }

    /// Runs a released script of failovers, such as `check_era.lua`, in place of the command
    /// `argv`. Returns `None` if the command runs no script.
    pub(crate) fn eval(
        &mut self,
        machine: &mut SimulatedServer,
        argv: &[Vec<u8>],
    ) -> Option<Reply> {
        let [command, source, count, rest @ ..] = argv else { return None };
        if !command.starts_with(b"EVAL") {
            return None;
        }
        let (keys, args) = rest.split_at(std::str::from_utf8(count).ok()?.parse().ok()?);
        let name = match keys.last() {
            _ if source.starts_with(b"-- check_era.lua") => "check_era.lua",
            Some(_) if command == b"EVALSHA" && keys.len() == 1 => "check_era.lua",
            _ if source.starts_with(b"-- prove.lua") => "prove.lua",
            _ if source.starts_with(b"-- withheld.lua") => "withheld.lua",
            // A restore is sent by its digest, so only its keys tell the kind of lock.
            Some(key) if key.ends_with(b":labels") => "share/restore.lua",
            _ => "restore.lua",
        };
        let script = self.load(machine, name, false);
        Some(machine.run(script, keys, args))
    }

    fn load(
        &mut self,
        machine: &mut SimulatedServer,
        name: &'static str,
        has_gate: bool,
    ) -> LoadedScript {
        let compile = || machine.load(&released_script(name, has_gate));
        *self.0.entry((name, has_gate)).or_insert_with(compile)
    }
}
