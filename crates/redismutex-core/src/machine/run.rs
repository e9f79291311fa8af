//! Exactly one run in each period: when to look, to take the lock, and to begin.
//!
//! Knows the order. Must not know when runs are due, nor how the lock is acquired.

use crate::protocol::{BeginReply, Command, Due, LastRun, Turn};
use std::sync::Arc;
use std::time::Duration;

/// What to do next about the run that is due.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RunStep {
    /// Ask with [`RunRequest::command`], without an owner token: it may have had its turn.
    Look,
    /// Acquire the lock. Look now and then while you wait: somebody else may do the run.
    Acquire,
    /// Ask with [`RunRequest::command`] and the owner token of the lock.
    Begin,
    /// Release the lock: there is nothing to do under it.
    Release,
    /// Do the work under the lock.
    Run,
    /// The run had its turn, or it is too late to start it: then `last.tries` is 0.
    Done {
        /// The run.
        last: LastRun,
        /// It has not ended yet, and its host has the lock.
        is_running: bool,
    },
    /// Somebody else had the lock for too long, and the run has not had its turn.
    Busy,
}

/// A request to do the run that is due, unless it had its turn.
#[derive(Debug)]
pub struct RunRequest {
    label: Arc<str>,
    tries: u32,
    max_late: Option<Duration>,
    /// Unknown until the first answer tells the server's time.
    due: Due,
    step: RunStep,
    was_busy: bool,
    /// The turn that was over when we had the lock.
    done: Option<RunStep>,
}

impl RunRequest {
    /// `tries`: how often the run may begin.
    pub fn new(label: Arc<str>, tries: u32) -> Self {
        let (due, step) = (Due::default(), RunStep::Look);
        Self { label, tries, max_late: None, due, step, was_busy: false, done: None }
    }

    /// How long after its time a run may start for the first time; `None`: until the next is due.
    pub fn set_max_late(&mut self, max_late: Option<Duration>) {
        self.max_late = max_late;
    }

    /// What to do now.
    pub fn step(&self) -> &RunStep {
        &self.step
    }

    /// The run that is due, as of the last answer.
    pub fn due(&self) -> Due {
        self.due
    }

    /// Begins the run if `token` holds the lock. An empty one only looks.
    pub fn command(&self, token: &str) -> Command {
        let (token, label) = (token.into(), self.label.clone());
        Command::OnceBegin { token, label, due: self.due, tries: self.tries }
    }

    /// What came of [`command`](Self::command). `due_at`: the run that is due at a server's time in
    /// milliseconds.
    ///
    /// # Errors
    /// That of `due_at`.
    pub fn answered<E>(
        &mut self,
        reply: BeginReply,
        due_at: impl FnOnce(u64) -> Result<Due, E>,
    ) -> Result<(), E> {
        let is_held = self.step == RunStep::Begin;
        let is_missed = self.is_missed(&reply);
        self.step = match (reply.turn, reply.last) {
            (Turn::Other, _) => {
                self.due = due_at(reply.now_ms)?;
                return Ok(());
            }
            (Turn::Run, _) => RunStep::Run,
            (Turn::Done, Some(last)) => {
                let done = RunStep::Done { last, is_running: reply.is_running };
                if is_held {
                    self.done = Some(done);
                    RunStep::Release
                } else {
                    done
                }
            }
            // The server has lost the lock, or somebody took it away. Nothing has begun yet.
            _ if is_held => RunStep::Release,
            _ if is_missed => RunStep::Done { last: self.missed_run(), is_running: false },
            _ if self.was_busy => RunStep::Busy,
            _ => RunStep::Acquire,
        };
        Ok(())
    }

    fn is_missed(&self, reply: &BeginReply) -> bool {
        let is_retry = reply.last.as_ref().is_some_and(|last| last.due_ms == self.due.since_ms);
        let late = Duration::from_millis(reply.now_ms.saturating_sub(self.due.since_ms));
        !is_retry && self.max_late.is_some_and(|max_late| late > max_late)
    }

    fn missed_run(&self) -> LastRun {
        let (due_ms, token, label) = (self.due.since_ms, String::new(), String::new());
        LastRun { due_ms, started_ms: due_ms, ended: None, tries: 0, token, label }
    }

    /// The lock is ours.
    pub fn acquired(&mut self) {
        self.step = RunStep::Begin;
    }

    /// Somebody else had the lock for as long as we wait. That may have been the run.
    pub fn busy(&mut self) {
        (self.step, self.was_busy) = (RunStep::Look, true);
    }

    /// The lock is no longer ours.
    pub fn released(&mut self) {
        self.step = self.done.take().unwrap_or(RunStep::Acquire);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn last() -> LastRun {
        let (token, label) = ("token".into(), "host".into());
        LastRun { due_ms: 1000, started_ms: 1001, ended: Some((1002, 0)), tries: 1, token, label }
    }

    /// Each answer, and what follows from it.
    fn tell(request: &mut RunRequest, turn: Turn) -> RunStep {
        let reply = BeginReply { turn, now_ms: 1500, last: Some(last()), is_running: false };
        let due_at = |now_ms| Ok::<_, ()>(Due { since_ms: now_ms - 500, next_ms: now_ms + 500 });
        request.answered(reply, due_at).unwrap();
        request.step().clone()
    }

    fn request() -> RunRequest {
        let mut request = RunRequest::new("us".into(), 1);
        assert_eq!(tell(&mut request, Turn::Other), RunStep::Look);
        assert_eq!(request.due(), Due { since_ms: 1000, next_ms: 2000 });
        request
    }

    fn done() -> RunStep {
        RunStep::Done { last: last(), is_running: false }
    }

    #[test]
    fn run_begins_under_the_lock() {
        let mut request = request();
        assert_eq!(tell(&mut request, Turn::Wait), RunStep::Acquire);
        request.acquired();
        assert_eq!(tell(&mut request, Turn::Other), RunStep::Begin);
        assert_eq!(tell(&mut request, Turn::Run), RunStep::Run);
    }

    #[test]
    fn turn_of_another_host_ends_the_request_at_any_time() {
        assert_eq!(tell(&mut request(), Turn::Done), done());
        let mut waits = request();
        tell(&mut waits, Turn::Wait);
        assert_eq!(tell(&mut waits, Turn::Done), done());
        let mut holds = request();
        holds.acquired();
        assert_eq!(tell(&mut holds, Turn::Done), RunStep::Release);
        holds.released();
        assert_eq!(*holds.step(), done());
    }

    #[test]
    fn busy_lock_is_an_error_only_where_the_run_had_no_turn() {
        for (turn, step) in [(Turn::Wait, RunStep::Busy), (Turn::Done, done())] {
            let mut request = request();
            request.busy();
            assert_eq!(tell(&mut request, turn), step);
        }
    }

    #[test]
    fn late_run_is_missed_unless_it_is_a_retry() {
        let step = |max_late, last| {
            let mut request = request();
            request.set_max_late(Some(Duration::from_millis(max_late)));
            let reply = BeginReply { turn: Turn::Wait, now_ms: 1500, last, is_running: false };
            request.answered(reply, |_| Err(())).unwrap();
            request.step().clone()
        };
        assert_eq!(step(500, None), RunStep::Acquire);
        assert_eq!(step(499, Some(last())), RunStep::Acquire);
        for earlier in [None, Some(LastRun { due_ms: 0, ..last() })] {
            let RunStep::Done { last, .. } = step(499, earlier) else { panic!("not missed") };
            assert_eq!((last.due_ms, last.tries), (1000, 0));
        }
    }

    #[test]
    fn lock_lost_before_the_begin_is_acquired_again() {
        let mut request = request();
        request.acquired();
        assert_eq!(tell(&mut request, Turn::Wait), RunStep::Release);
        request.released();
        assert_eq!(*request.step(), RunStep::Acquire);
    }
}
