//! Applies the run's denial to a request, and records which processes have met it.

use crate::time::{SECOND, nanos};
use crate::world::World;
use crate::world::message::Call;
use redismutex_core::engine::CallMode;
use redismutex_core::protocol::{Effect, Script};
use redismutex_testkit::{Reply, SimulatedServer};

impl World {
    /// Runs a request under the present denial, which the world's own commands are exempt from.
    pub(super) fn run_under_denial(
        &mut self,
        wire: usize,
        call: &Call,
        run: impl FnOnce(&mut Self) -> Reply,
    ) -> Reply {
        if !self.plan.has_denials() {
            return run(self);
        }
        let (process, server) = (self.wires[wire].process, self.wires[wire].server);
        let machine = &self.servers[server].machine;
        machine.deny(self.plan.denial_at(self.now));
        let reply = denial_of_script(machine, call).unwrap_or_else(|| run(self));
        let machine = &self.servers[server].machine;
        machine.deny(None);
        if machine.has_denied() {
            self.tally.denied += 1;
            self.processes[process].denied_wires = self.wires_of(process);
        }
        self.note_weaker_request(wire, call, &reply);
        reply
    }

    /// Whether a process may be in a fallback, or without a readable history. Either lasts from a
    /// denied request until the process reconnects.
    pub(crate) fn is_weakened(&self, process: usize) -> bool {
        let it = &self.processes[process];
        it.is_alive && it.denied_wires.iter().any(|wire| self.is_open(*wire))
    }

    /// Counts the grants of `lock_only.lua`, and the questions of a client that waits.
    fn note_weaker_request(&mut self, wire: usize, call: &Call, reply: &Reply) {
        match call {
            _ if reply.is_error() => {}
            Call::Script { script: Script::LockOnly, request, .. } => {
                let is_grant = request.effect() == Effect::Takes && reply.parts().is_empty();
                self.tally.fallback_grants += u64::from(is_grant);
            }
            Call::Command(argv) if argv[0] == b"PTTL" => {
                self.tally.withheld_by_reads += 1;
                self.note_wait(wire);
            }
            _ if call.is_withheld() => {
                self.tally.withheld_by_script += 1;
                self.note_wait(wire);
            }
            _ => {}
        }
    }

    /// A wait for a young server is a pause that no server reports. It ends when the uptime, which
    /// is rounded to seconds, exceeds `longest_lease` by a second.
    fn note_wait(&mut self, wire: usize) {
        let (process, server) = (self.wires[wire].process, self.wires[wire].server);
        let wait = (nanos(self.plan.longest_pause()) + 2 * SECOND) * 101 / 100;
        let end = self.servers[server].started_at.get().map_or(0, |started| started + wait);
        let it = &mut self.processes[process];
        it.told_of_pause_until = it.told_of_pause_until.max(end);
    }
}

/// The error for a call of a script, if the server denies its command or one of its keys.
fn denial_of_script(machine: &SimulatedServer, call: &Call) -> Option<Reply> {
    match call {
        Call::Script { script, mode, request } => {
            let command: &[u8] = match mode {
                CallMode::ByDigest | CallMode::MayBatch => b"EVALSHA",
                CallMode::InFull | CallMode::Asking => b"EVAL",
            };
            machine.denial_of_script(command, &request.keys_of(*script).collect::<Vec<_>>())
        }
        Call::Command(argv) if argv[0].starts_with(b"EVAL") => {
            let count = std::str::from_utf8(&argv[2]).ok()?.parse().ok()?;
            let keys: Vec<_> = argv[3..].iter().take(count).map(Vec::as_slice).collect();
            machine.denial_of_script(&argv[0], &keys)
        }
        Call::Command(_) | Call::CompareAndDelete { .. } => None,
    }
}
