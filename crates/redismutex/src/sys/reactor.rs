//! One thread that runs the library's own futures and polls its sockets.
//!
//! Blocking calls and user code must never run on this thread.

use super::clock;
use super::close_watch::CloseWatch;
use super::sleep::poll_with_deadline;
use super::socket::PollFd;
use super::wake_pipe::WakePipe;
use super::work_queue::{Notifier, Turn, WorkQueue};
use redismutex_core::Instant;
use redismutex_core::sync::{Mutex, lock};
use rustix::event::PollFlags;
use rustix::fd::BorrowedFd;
use std::collections::HashMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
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

type TaskId = u64;

/// Work that waits for the reactor's thread to pick it up.
enum Work {
    Spawn(TaskId, Task),
    Wake(TaskId),
    Cancel(TaskId),
    Watch(Arc<dyn EventSource>),
    /// The interest of a source has grown. Every turn asks all sources, so it needs only a turn.
    Recheck,
    Stop,
}

impl Notifier for WakePipe {
    fn notify(&self) {
        self.wake();
    }
}

type ReactorTurn<'a> = Turn<'a, Work, WakePipe>;

struct ReactorInner {
    queue: WorkQueue<Work, WakePipe>,
    last_id: AtomicU64,
    is_running: Mutex<bool>,
}

/// A handle on the thread that polls sockets and runs background tasks.
#[derive(Clone)]
pub(crate) struct Reactor(Arc<ReactorInner>);

impl Reactor {
    pub(crate) fn new() -> io::Result<Self> {
        let queue = WorkQueue::new(WakePipe::new()?);
        let last_id = AtomicU64::new(0);
        Ok(Self(Arc::new(ReactorInner { queue, last_id, is_running: Mutex::new(false) })))
    }

    pub(crate) fn start(&self) -> io::Result<()> {
        let mut is_running = lock(&self.0.is_running);
        if !*is_running {
            let shared = self.0.clone();
            let thread = std::thread::Builder::new().name("redismutex-io".into());
            thread.spawn(move || EventLoop::new(shared).run())?;
            *is_running = true;
        }
        Ok(())
    }

    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> TaskHandle {
        let id = self.0.last_id.fetch_add(1, Ordering::Relaxed);
        self.0.queue.push(Work::Spawn(id, Box::pin(task)));
        TaskHandle { id, shared: self.0.clone() }
    }

    /// Polls `source` until its `interest` is `None`. Call it again if that interest has grown.
    pub(crate) fn watch(&self, source: Arc<dyn EventSource>) {
        self.0.queue.push(Work::Watch(source));
    }

    /// A waker for a watched source, which makes the thread ask for its `interest` again.
    pub(crate) fn interest_waker(&self) -> Waker {
        Waker::from(Arc::new(InterestWaker(Arc::downgrade(&self.0))))
    }

    /// Ends the thread once all tasks have ended.
    pub(crate) fn stop(&self) {
        self.0.queue.push(Work::Stop);
    }
}

/// The reference is weak, because the queue may own the source that owns this waker.
struct InterestWaker(Weak<ReactorInner>);

impl Wake for InterestWaker {
    fn wake(self: Arc<Self>) {
        if let Some(shared) = self.0.upgrade() {
            shared.queue.push(Work::Recheck);
        }
    }
}

pub(crate) struct TaskHandle {
    id: TaskId,
    shared: Arc<ReactorInner>,
}

impl TaskHandle {
    /// Drops the task at its current await point.
    pub(crate) fn cancel(&self) {
        self.shared.queue.push(Work::Cancel(self.id));
    }
}

impl Wake for TaskHandle {
    fn wake(self: Arc<Self>) {
        self.shared.queue.push(Work::Wake(self.id));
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
    tasks: HashMap<TaskId, TaskState>,
    sources: Vec<Arc<dyn EventSource>>,
    close_watch: CloseWatch,
    is_stopped: bool,
}

impl EventLoop {
    fn new(shared: Arc<ReactorInner>) -> Self {
        let close_watch = CloseWatch::default();
        Self { shared, tasks: HashMap::new(), sources: Vec::new(), close_watch, is_stopped: false }
    }

    fn run(mut self) {
        let shared = self.shared.clone();
        // This consumes the notification of any work that came before the thread.
        shared.queue.notifier().poll(&mut Vec::new(), Instant(0));
        let mut turn = shared.queue.begin_turn();
        loop {
            self.apply(turn.take());
            let now = clock::now();
            let due = self.tasks.iter().filter(|(_, it)| it.next_poll <= now).map(|(id, _)| *id);
            for id in due.collect::<Vec<_>>() {
                self.poll_task(id);
            }
            if self.is_stopped && self.tasks.is_empty() {
                return;
            }
            turn = self.sleep(&shared.queue, turn);
        }
    }

    fn apply(&mut self, queued: Vec<Work>) {
        let mut woken = Vec::new();
        for work in queued {
            match work {
                Work::Spawn(id, task) => {
                    let handle = TaskHandle { id, shared: self.shared.clone() };
                    let waker = Waker::from(Arc::new(handle));
                    self.tasks.insert(id, TaskState { task, waker, next_poll: Instant(0) });
                }
                Work::Wake(id) => woken.push(id),
                Work::Cancel(id) => self.drop_task(id),
                Work::Watch(source) => {
                    if !self.sources.iter().any(|known| Arc::ptr_eq(known, &source)) {
                        self.sources.push(source);
                    }
                }
                Work::Recheck => {}
                Work::Stop => self.is_stopped = true,
            }
        }
        woken.sort_unstable();
        woken.dedup();
        woken.into_iter().for_each(|id| self.poll_task(id));
    }

    fn poll_task(&mut self, id: TaskId) {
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

    fn drop_task(&mut self, id: TaskId) {
        let task = self.tasks.remove(&id);
        let _ = catch_unwind(AssertUnwindSafe(|| drop(task)));
    }

    /// Ends `turn`, waits for an event, and serves the ready sockets in the next turn.
    fn sleep<'a>(
        &mut self,
        queue: &'a WorkQueue<Work, WakePipe>,
        turn: ReactorTurn<'a>,
    ) -> ReactorTurn<'a> {
        let interests: Vec<_> = self.sources.iter().map(|source| source.interest()).collect();
        let mut kept = interests.iter().map(Option::is_some);
        self.sources.retain(|_| kept.next().unwrap_or(false));
        let interests = interests.iter().flatten().copied();
        let recheck_at = self.close_watch.begin();
        let requests = interests.clone().map(|interest| self.close_watch.request(interest));
        let sockets = self.sources.iter().zip(requests);
        let mut sockets: Vec<_> =
            sockets.map(|(it, wants)| PollFd::from_borrowed_fd(it.socket(), wants)).collect();
        let next = self.tasks.values().map(|it| it.next_poll).fold(recheck_at, Instant::min);
        drop(turn);
        queue.notifier().poll(&mut sockets, next.min(clock::now() + MAX_SLEEP));
        let turn = queue.begin_turn();
        let events = interests.zip(sockets.iter().map(PollFd::revents));
        let events: Vec<_> =
            events.map(|(interest, events)| self.close_watch.filter(interest, events)).collect();
        let ready = self.sources.iter().zip(&events).filter(|(_, events)| !events.is_empty());
        for (source, events) in ready {
            let _ = catch_unwind(AssertUnwindSafe(|| source.ready(*events)));
        }
        turn
    }
}
