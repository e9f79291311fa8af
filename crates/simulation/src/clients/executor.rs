//! An executor in virtual time. A woken task is polled at once, or late to simulate a busy machine.

use crate::sim::Sim;
use crate::time::{ms, nanos};
use crate::world::Event;
use redismutex_core::engine::lock;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

type Boxed = Pin<Box<dyn Future<Output = ()>>>;

struct Task {
    process: usize,
    /// `None` while the task is being polled.
    future: Option<Boxed>,
    waker: Waker,
    is_scheduled: bool,
    /// Whether the task may outlive the run without counting as leftover work.
    is_idle: bool,
}

type Woken = Arc<Mutex<Vec<u64>>>;

struct TaskWaker {
    task: u64,
    woken: Woken,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        lock(&self.woken).push(self.task);
    }
}

/// All tasks of all processes.
#[derive(Clone, Default)]
pub(crate) struct Tasks {
    tasks: Rc<RefCell<BTreeMap<u64, Task>>>,
    woken: Woken,
}

impl Tasks {
    pub(crate) fn spawn(
        &self,
        sim: &Sim,
        process: usize,
        future: impl Future<Output = ()> + 'static,
    ) {
        self.add(sim, process, Box::pin(future), false);
    }

    /// Spawns a task that may outlive the run.
    pub(crate) fn spawn_idle(
        &self,
        sim: &Sim,
        process: usize,
        future: impl Future<Output = ()> + 'static,
    ) {
        self.add(sim, process, Box::pin(future), true);
    }

    fn add(&self, sim: &Sim, process: usize, future: Boxed, is_idle: bool) {
        let task = sim.with(|world| {
            let task = world.unique();
            world.schedule(world.now, Event::PollTask { task });
            task
        });
        let waker = Waker::from(Arc::new(TaskWaker { task, woken: self.woken.clone() }));
        let it = Task { process, future: Some(future), waker, is_scheduled: true, is_idle };
        self.tasks.borrow_mut().insert(task, it);
    }

    pub(crate) fn has_any(&self, process: usize) -> bool {
        self.tasks.borrow().values().any(|task| task.process == process && !task.is_idle)
    }

    pub(crate) fn schedule(&self, sim: &Sim) {
        for task in std::mem::take(&mut *lock(&self.woken)) {
            let mut tasks = self.tasks.borrow_mut();
            let Some(it) = tasks.get_mut(&task).filter(|task| !task.is_scheduled) else { continue };
            it.is_scheduled = true;
            sim.with(|world| {
                let is_late = world.rng.chance(world.plan.late_turns);
                let pause = match is_late {
                    true => world.rng.between(Duration::from_micros(100), ms(1_000)),
                    false => Duration::ZERO,
                };
                world.schedule(world.now + nanos(pause), Event::PollTask { task });
            });
        }
    }

    pub(crate) fn turn(&self, sim: &Sim, task: u64) {
        let Some((process, future, waker)) = self.begin(sim, task) else { return };
        let Some(mut future) = future else { return };
        let is_alive = sim.with(|world| world.processes[process].is_alive);
        let is_over =
            !is_alive || future.as_mut().poll(&mut Context::from_waker(&waker)) == Poll::Ready(());
        if is_over {
            drop(future);
            self.tasks.borrow_mut().remove(&task);
        } else if let Some(it) = self.tasks.borrow_mut().get_mut(&task) {
            it.future = Some(future);
        }
    }

    /// Takes the future out for polling, unless its process is paused.
    fn begin(&self, sim: &Sim, task: u64) -> Option<(usize, Option<Boxed>, Waker)> {
        let mut tasks = self.tasks.borrow_mut();
        let it = tasks.get_mut(&task)?;
        let process = it.process;
        if sim.with(|world| world.defer_if_paused(process, || Event::PollTask { task })) {
            return None;
        }
        it.is_scheduled = false;
        Some((process, it.future.take(), it.waker.clone()))
    }

    pub(crate) fn drop_tasks_of(&self, process: usize) {
        let dead: Vec<u64> = {
            let tasks = self.tasks.borrow();
            tasks.iter().filter(|(_, task)| task.process == process).map(|(id, _)| *id).collect()
        };
        for task in dead {
            // Release the borrow first: dropping a task may wake other tasks.
            let removed = self.tasks.borrow_mut().remove(&task);
            drop(removed);
        }
    }

    /// Drops all tasks, which breaks the reference cycles.
    pub(crate) fn end(&self, sim: &Sim) {
        let processes = sim.with(|world| {
            world.processes.iter_mut().for_each(|process| process.is_alive = false);
            world.processes.len()
        });
        (0..processes).for_each(|process| self.drop_tasks_of(process));
    }
}
