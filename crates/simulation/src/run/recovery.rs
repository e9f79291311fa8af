//! The last phase of a run, in which old processes are compared with new ones.
//!
//! It begins when all work has ended, so its random choices change nothing before it. The first
//! round follows the run's own faults. If the deployment can spare a server, a second round follows
//! a [`Loss`]. `judge/recovery.rs` has the rule.
//!
//! Each old process must lock within two `reply_timeout`s of a new one. Three clusters in five have
//! three to five nodes whose addresses change.

use super::{DRAIN_TIME, Run};
use crate::clients::probe::Client;
use crate::judge::ProbeKind;
use crate::time::Nanos;
use crate::world::losses::Loss;
use crate::world::{Event, World};
use std::collections::BTreeSet;

/// The number of callers of a process that has several.
const SEVERAL_CALLERS: usize = 4;

/// The probes of one process in one round.
struct Role {
    client: Client,
    kind: ProbeKind,
    /// For each caller, the index of the key in whose slot it locks.
    keys: Vec<usize>,
}

impl Run {
    /// Plays both rounds, and lets all processes exit.
    pub(super) fn recover(&self) {
        self.pass_time_until(self.sim.with(World::stop_faults));
        self.play_round(None);
        if !self.has_failed()
            && let Some(loss) = self.sim.with(World::random_loss)
        {
            self.play_round(Some(&loss));
        }
        self.sim.with(|world| world.processes.iter().for_each(|it| it.inbox.background.close()));
        self.drain(self.latest_end());
    }

    fn play_round(&self, loss: Option<&Loss>) {
        self.sim.judge(|judge, _| judge.begin_recovery(loss.map(|it| it.cause)));
        let roles = self.draw_roles(loss.is_some());
        let (busy, idle): (Vec<_>, _) = roles.iter().partition(|it| it.kind == ProbeKind::Busy);
        busy.into_iter().for_each(|role| self.start_probes(role));
        if let Some(loss) = loss {
            self.inflict(loss);
        }
        self.start_new_processes(&roles);
        self.run_until(self.latest_end(), |judge, _| judge.is_healthy());
        // A pause that the new process has outwaited, or ended by a proof, excuses nobody.
        self.sim.with(|world| world.processes.iter_mut().for_each(|it| it.told_of_pause_until = 0));
        idle.into_iter().for_each(|role| self.start_probes(role));
        self.drain(self.latest_end());
        if !self.has_failed() {
            self.sim.judge(|judge, world| judge.end_recovery(world));
        }
    }

    fn draw_roles(&self, has_loss: bool) -> Vec<Role> {
        let kinds: &[_] = match has_loss {
            true => &[ProbeKind::Busy, ProbeKind::Idle, ProbeKind::IdleTry],
            false => &[ProbeKind::Idle],
        };
        let draw = |world: &mut World, client: &Client| {
            let callers = if world.rng.chance(0.3) { SEVERAL_CALLERS } else { 1 };
            // One more than the run has, for a slot that the process has never used.
            let keys = (0..callers).map(|_| world.rng.below(world.plan.keys + 1)).collect();
            Role { client: client.clone(), kind: *world.rng.pick(kinds), keys }
        };
        let is_alive =
            |it: &&Client| self.sim.with(|world| world.processes[it.env().process].is_alive);
        let clients = self.clients.borrow();
        clients.values().filter(is_alive).map(|it| self.sim.with(|world| draw(world, it))).collect()
    }

    fn inflict(&self, loss: &Loss) {
        for (server, address) in &loss.servers {
            self.pass_time_until(self.sim.with(|world| world.now + world.random_time(10, 2_000)));
            self.sim.with(|world| world.lose_for_good(*server, loss.cause, *address));
        }
    }

    /// Lets new processes lock in each slot that an old one will use.
    fn start_new_processes(&self, roles: &[Role]) {
        let used = roles.iter().flat_map(|it| it.keys.iter().copied());
        let keys: BTreeSet<_> = used.chain([0]).collect();
        loop {
            let worker = self.new_process(0);
            let process = worker.env.process;
            let keys = keys.iter().copied().collect();
            self.start_probes(&Role { client: Client::Engine(worker), kind: ProbeKind::New, keys });
            // An outsider is no measure for the others, because it may skip their pause.
            if !self.sim.with(|world| world.plan.is_outsider(process)) {
                return;
            }
        }
    }

    fn start_probes(&self, role: &Role) {
        for key in &role.keys {
            self.tasks.spawn(role.client.env().process, role.client.clone().probe(role.kind, *key));
        }
    }

    fn pass_time_until(&self, when: Nanos) {
        self.sim.with(|world| world.schedule(when, Event::Tick));
        self.run_until(when, |_, world| world.now >= when);
    }

    fn latest_end(&self) -> Nanos {
        self.sim.with(|world| world.now) + DRAIN_TIME
    }
}
