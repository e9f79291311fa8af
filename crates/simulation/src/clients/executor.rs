//! An executor in virtual time. A woken task is polled at once, or late to simulate a busy machine.

use crate::sim::Sim;
use crate::time::{ms, nanos};
use crate::world::Event;
use redismutex_core::sync::{Mutex, lock};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

type TaskFuture = Pin<Box<dyn Future<Output = ()>>>;

struct Task {
    process: usize,
    /// `None` while the task is being polled.
    future: Option<TaskFuture>,
    waker: Waker,
    is_scheduled: bool,
    /// Whether the task may still exist at the end of the run without the judge reporting it.
    is_idle: bool,
}

type WokenTaskIds = Arc<Mutex<Vec<u64>>>;

struct TaskWaker {
    task: u64,
    woken: WokenTaskIds,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        lock(&self.woken).push(self.task);
    }
}

/// All tasks of all processes.
#[derive(Clone)]
pub(crate) struct Executor {
    sim: Sim,
    tasks: Rc<RefCell<BTreeMap<u64, Task>>>,
    woken: WokenTaskIds,
}

impl Executor {
    pub(crate) fn new(sim: Sim) -> Self {
        Self { sim, tasks: Rc::default(), woken: Arc::default() }
    }

    pub(crate) fn spawn(&self, process: usize, future: impl Future<Output = ()> + 'static) {
        self.add(process, Box::pin(future), false);
    }

    /// Spawns a task that may outlive the run.
    pub(crate) fn spawn_idle(&self, process: usize, future: impl Future<Output = ()> + 'static) {
        self.add(process, Box::pin(future), true);
    }

    fn add(&self, process: usize, future: TaskFuture, is_idle: bool) {
        let task = self.sim.with(|world| {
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

    pub(crate) fn schedule(&self) {
        for task in std::mem::take(&mut *lock(&self.woken)) {
            let mut tasks = self.tasks.borrow_mut();
            let Some(it) = tasks.get_mut(&task).filter(|task| !task.is_scheduled) else { continue };
            it.is_scheduled = true;
            self.sim.with(|world| {
                let is_late = world.rng.chance(world.plan.late_turns);
                let pause = match is_late {
                    true => world.rng.between(Duration::from_micros(100), ms(1_000)),
                    false => Duration::ZERO,
                };
                world.schedule(world.now + nanos(pause), Event::PollTask { task });
            });
        }
    }

    pub(crate) fn poll(&self, task: u64) {
        let Some((process, mut future, waker)) = self.take_future(task) else { return };
        let is_alive = self.sim.with(|world| world.processes[process].is_alive);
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
    fn take_future(&self, task: u64) -> Option<(usize, TaskFuture, Waker)> {
        let mut tasks = self.tasks.borrow_mut();
        let it = tasks.get_mut(&task)?;
        let process = it.process;
        if self.sim.with(|world| world.defer_if_paused(process, || Event::PollTask { task })) {
            return None;
        }
        it.is_scheduled = false;
        Some((process, it.future.take()?, it.waker.clone()))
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

    /// Drops all tasks. They would leak otherwise, because some hold a clone of this executor.
    pub(crate) fn end(&self) {
        let processes = self.sim.with(|world| {
            world.processes.iter_mut().for_each(|process| process.is_alive = false);
            world.processes.len()
        });
        (0..processes).for_each(|process| self.drop_tasks_of(process));
    }
}
