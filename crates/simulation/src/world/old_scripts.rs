//! The scripts of earlier releases, which some processes of a mixed fleet still run.

use crate::plan::Release;
use redismutex_core::protocol::{Gate, Script};
use redismutex_testkit::{LoadedScript, Reply, SimulatedServer};
use std::collections::BTreeMap;

/// The old scripts that one server has compiled, by release, file name and failover check.
#[derive(Default)]
pub(crate) struct OldScripts(BTreeMap<(Release, &'static str, bool), LoadedScript>);

impl OldScripts {
    /// The version of `script` in `release`, which takes the same keys and arguments.
    pub(crate) fn of(
        &mut self,
        machine: &mut SimulatedServer,
        release: Release,
        script: Script,
    ) -> LoadedScript {
        let (name, gate) = match script {
            Script::Acquire(gate) => ("acquire.lua", gate),
            Script::Adopt(gate) => ("adopt.lua", gate),
            Script::Release(gate) => ("release.lua", gate),
            Script::Inspect(gate) => ("inspect.lua", gate),
            Script::Renew => ("renew.lua", Gate::Off),
            Script::Extend => ("extend.lua", Gate::Off),
            Script::LockOnly => ("lock_only.lua", Gate::Off),
            Script::SkipPause => unreachable!("no process with old scripts has grant_at_once"),
            Script::OnceBegin => ("once_begin.lua", Gate::Off),
            Script::OnceEnd => ("once_end.lua", Gate::Off),
            Script::AcquireShare(gate) => ("share/acquire.lua", gate),
            Script::AdoptShare(gate) => ("share/adopt.lua", gate),
            Script::ReleaseShare(gate) => ("share/release.lua", gate),
            Script::RenewShare(gate) => ("share/renew.lua", gate),
            Script::ShareOnly => ("share/share_only.lua", Gate::Off),
            Script::AcquireFlight(gate) | Script::AcquireSmallFlight(gate) => {
                ("flight/acquire.lua", gate)
            }
            Script::StoreResult => ("flight/store.lua", Gate::Off),
            Script::Invalidate => ("flight/invalidate.lua", Gate::Off),
        };
        self.load(machine, release, name, gate != Gate::Off)
    }

    /// Runs a failover's script of `release`, such as `check_era.lua`, in place of the command
    /// `argv`. Returns `None` if the command runs no script.
    pub(crate) fn eval(
        &mut self,
        machine: &mut SimulatedServer,
        release: Release,
        argv: &[Vec<u8>],
    ) -> Option<Reply> {
        let [command, source, count, rest @ ..] = argv else { return None };
        if !command.starts_with(b"EVAL") {
            return None;
        }
        let (keys, args) = rest.split_at(std::str::from_utf8(count).ok()?.parse().ok()?);
        let check_era = if release < Release::V2_1_0 { "settle.lua" } else { "check_era.lua" };
        let name = match keys.last() {
            _ if source.starts_with(b"-- check_era.lua") => check_era,
            Some(_) if command == b"EVALSHA" && keys.len() == 1 => check_era,
            _ if source.starts_with(b"-- prove.lua") => "prove.lua",
            _ if source.starts_with(b"-- withheld.lua") => "withheld.lua",
            // A restore is sent by its digest, so only its keys tell the kind of lock.
            Some(key) if key.ends_with(b":labels") => "share/restore.lua",
            _ => "restore.lua",
        };
        let script = self.load(machine, release, name, false);
        if (release, name) != (Release::V2_0_0B, "settle.lua") {
            return Some(machine.run(script, keys, args));
        }
        let mut reply = machine.run(script, keys, &settle_args(args));
        if let Reply::Array(parts) = &mut reply {
            // The script of 2.0.0-b knows no lineage record.
            parts.push(Reply::Bulk(Vec::new()));
        }
        Some(reply)
    }

    fn load(
        &mut self,
        machine: &mut SimulatedServer,
        release: Release,
        name: &'static str,
        has_gate: bool,
    ) -> LoadedScript {
        let compile = || machine.load(&release.script(name, has_gate));
        *self.0.entry((release, name, has_gate)).or_insert_with(compile)
    }
}

/// Translates today's arguments of `settle.lua` into those of 2.0.0-b.
fn settle_args(args: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let scope = match &*args[4] {
        b"server" => Vec::new(),
        b"service" => args[4..5].to_vec(),
        b"slot" => args[5..8].to_vec(),
        b"home" => [&args[5..8], &[b"1".to_vec()]].concat(),
        _ => args[4..].to_vec(),
    };
    [&args[..3], &scope].concat()
}
