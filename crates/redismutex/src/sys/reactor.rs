//! One thread that runs the library's own futures and polls its sockets.
//!
//! Blocking calls and user code must never run on this thread.

use super::clock;
use super::close_watch::CloseWatch;
use super::sleep::poll_with_deadline;
use super::socket::PollFd;
use super::wake_pipe::WakePipe;
use redismutex_core::Instant;
use redismutex_core::engine::sync::{Mutex, lock};
use rustix::event::PollFlags;
use rustix::fd::BorrowedFd;
use std::collections::HashMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

/// The thread wakes at least this often, because the timeout of `poll` does not count the time in
/// which the machine is suspended.
const MAX_SLEEP: Duration = Duration::from_secs(5);

/// A socket that the reactor polls, with the handler for its events.
pub(crate) trait EventSource: Send + Sync {
    fn socket(&self) -> BorrowedFd<'_>;
    /// The events to poll for, or `None` to deregister. Called before each sleep, so it may also
    /// flush buffered output.
    fn interest(&self) -> Option<PollFlags>;
    /// Called when events occur. Another thread may already have handled them.
    fn ready(&self, events: PollFlags);
}

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Work that waits for the reactor's thread to pick it up. The numbers are task ids.
#[derive(Default)]
struct WorkQueue {
    spawned: Vec<(u64, Task)>,
    woken: Vec<u64>,
    cancelled: Vec<u64>,
    sources: Vec<Arc<dyn EventSource>>,
    last_id: u64,
    is_running: bool,
    is_stopped: bool,
}

impl WorkQueue {
    fn has_work(&self) -> bool {
        let Self { spawned, woken, cancelled, sources, .. } = self;
        !(spawned.is_empty() && woken.is_empty() && cancelled.is_empty() && sources.is_empty())
    }
}

struct ReactorInner {
    queue: Mutex<WorkQueue>,
    is_asleep: AtomicBool,
    wake_pipe: WakePipe,
}

/// A handle on the thread that polls sockets and runs background tasks.
#[derive(Clone)]
pub(crate) struct Reactor(Arc<ReactorInner>);

impl Reactor {
    pub(crate) fn new() -> io::Result<Self> {
        let wake_pipe = WakePipe::new()?;
        let queue = Mutex::default();
        let is_asleep = AtomicBool::new(false);
        Ok(Self(Arc::new(ReactorInner { queue, is_asleep, wake_pipe })))
    }

    pub(crate) fn start(&self) -> io::Result<()> {
        let mut queue = lock(&self.0.queue);
        if !queue.is_running {
            let shared = self.0.clone();
            let thread = std::thread::Builder::new().name("redismutex-io".into());
            thread.spawn(move || EventLoop::new(shared).run())?;
            queue.is_running = true;
        }
        Ok(())
    }

    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> TaskHandle {
        let mut queue = lock(&self.0.queue);
        queue.last_id += 1;
        let id = queue.last_id;
        queue.spawned.push((id, Box::pin(task)));
        drop(queue);
        self.0.wake_thread();
        TaskHandle { id, shared: self.0.clone() }
    }

    /// Polls `source` until its `interest` is `None`. Call it again if that interest has grown.
    pub(crate) fn watch(&self, source: Arc<dyn EventSource>) {
        lock(&self.0.queue).sources.push(source);
        self.0.wake_thread();
    }

    /// Ends the thread once all tasks have ended.
    pub(crate) fn stop(&self) {
        lock(&self.0.queue).is_stopped = true;
        self.0.wake_thread();
    }
}

pub(crate) struct TaskHandle {
    id: u64,
    shared: Arc<ReactorInner>,
}

impl TaskHandle {
    /// Drops the task at its current await point.
    pub(crate) fn cancel(&self) {
        lock(&self.shared.queue).cancelled.push(self.id);
        self.shared.wake_thread();
    }
}

impl ReactorInner {
    fn wake_thread(&self) {
        if self.is_asleep.swap(false, Ordering::AcqRel) {
            self.wake_pipe.wake();
        }
    }
}

impl Wake for TaskHandle {
    fn wake(self: Arc<Self>) {
        lock(&self.shared.queue).woken.push(self.id);
        self.shared.wake_thread();
    }
}

struct TaskState {
    task: Task,
    waker: Waker,
    /// The task's earliest sleep deadline.
    next_poll: Instant,
}

/// The tasks and sockets that the reactor's thread is running and polling.
struct EventLoop {
    shared: Arc<ReactorInner>,
    tasks: HashMap<u64, TaskState>,
    sources: Vec<Arc<dyn EventSource>>,
    close_watch: CloseWatch,
}

impl EventLoop {
    fn new(shared: Arc<ReactorInner>) -> Self {
        let close_watch = CloseWatch::default();
        Self { shared, tasks: HashMap::new(), sources: Vec::new(), close_watch }
    }

    fn run(mut self) {
        loop {
            let is_stopped = self.drain_queue();
            let now = clock::now();
            let due = self.tasks.iter().filter(|(_, it)| it.next_poll <= now).map(|(id, _)| *id);
            for id in due.collect::<Vec<_>>() {
                self.poll_task(id);
            }
            if is_stopped && self.tasks.is_empty() {
                return;
            }
            self.sleep();
        }
    }

    /// Applies the queued requests. Returns whether the reactor was stopped.
    fn drain_queue(&mut self) -> bool {
        let mut queue = lock(&self.shared.queue);
        let spawned = std::mem::take(&mut queue.spawned);
        let mut woken = std::mem::take(&mut queue.woken);
        let cancelled = std::mem::take(&mut queue.cancelled);
        for source in queue.sources.drain(..) {
            if !self.sources.iter().any(|known| Arc::ptr_eq(known, &source)) {
                self.sources.push(source);
            }
        }
        let is_stopped = queue.is_stopped;
        drop(queue);
        for (id, task) in spawned {
            let waker = Waker::from(Arc::new(TaskHandle { id, shared: self.shared.clone() }));
            self.tasks.insert(id, TaskState { task, waker, next_poll: Instant(0) });
        }
        cancelled.into_iter().for_each(|id| self.drop_task(id));
        woken.sort_unstable();
        woken.dedup();
        woken.into_iter().for_each(|id| self.poll_task(id));
        is_stopped
    }

    fn poll_task(&mut self, id: u64) {
        let Some(it) = self.tasks.get_mut(&id) else { return };
        let mut context = Context::from_waker(&it.waker);
        let polled = catch_unwind(AssertUnwindSafe(|| {
            poll_with_deadline(|| it.task.as_mut().poll(&mut context))
        }));
        match polled {
            Ok((Poll::Pending, next_poll)) => it.next_poll = next_poll,
            // The task has finished or panicked.
            _ => self.drop_task(id),
        }
    }

    fn drop_task(&mut self, id: u64) {
        let task = self.tasks.remove(&id);
        let _ = catch_unwind(AssertUnwindSafe(|| drop(task)));
    }

    fn sleep(&mut self) {
        let interests: Vec<_> = self.sources.iter().map(|source| source.interest()).collect();
        let mut kept = interests.iter().map(Option::is_some);
        self.sources.retain(|_| kept.next().unwrap_or(false));
        let interests = interests.iter().flatten().copied();
        let recheck_at = self.close_watch.begin();
        let requests = interests.clone().map(|interest| self.close_watch.request(interest));
        let sockets = self.sources.iter().zip(requests);
        let mut sockets: Vec<_> =
            sockets.map(|(it, wants)| PollFd::from_borrowed_fd(it.socket(), wants)).collect();
        self.shared.is_asleep.store(true, Ordering::Release);
        let next = self.tasks.values().map(|it| it.next_poll).fold(recheck_at, Instant::min);
        // Do not sleep if the loop should end: the last task may just have stopped the reactor.
        let has_work = {
            let queue = lock(&self.shared.queue);
            queue.has_work() || queue.is_stopped && self.tasks.is_empty()
        };
        let until = if has_work { Instant(0) } else { next.min(clock::now() + MAX_SLEEP) };
        self.shared.wake_pipe.poll(&mut sockets, until);
        self.shared.is_asleep.store(false, Ordering::Release);
        let events = interests.zip(sockets.iter().map(PollFd::revents));
        let events: Vec<_> =
            events.map(|(interest, events)| self.close_watch.filter(interest, events)).collect();
        let ready = self.sources.iter().zip(&events).filter(|(_, events)| !events.is_empty());
        for (source, events) in ready {
            let _ = catch_unwind(AssertUnwindSafe(|| source.ready(*events)));
        }
    }
}
