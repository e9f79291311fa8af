//! Decides whether a signal has already reached the command, or must be forwarded.
//!
//! Supervisor, guardian and command share a process group and a cgroup. A signal that both
//! supervisor and guardian received was a broadcast: from the terminal, `kill %1`, `timeout` or
//! systemd. A signal that only one of them received is forwarded to the command.

use std::time::{Duration, Instant};

/// Two processes that get the same signal within this time are taken to have got one broadcast.
pub(super) const SAME_SIGNAL_WINDOW: Duration = Duration::from_millis(50);
/// While the guardian waits for a reply, it checks this often whether the supervisor is stopped,
/// because a stopped process never replies.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A running supervisor that has not answered after this time is considered stuck.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);
/// For this long after a broadcast, the same signal at the supervisor counts as a duplicate.
const LATE_REPORT_WINDOW: Duration = Duration::from_secs(1);

/// The process that received a signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Recipient {
    Supervisor,
    Guardian,
}

/// How often each process has received one signal.
#[derive(Debug)]
struct SignalCount {
    number: i32,
    first: Instant,
    supervisor: usize,
    guardian: usize,
    query: SupervisorQuery,
}

/// The state of asking the supervisor whether it received the same signal as the guardian.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SupervisorQuery {
    NotSent,
    /// The supervisor has not answered yet. Check again at this time.
    Sent(Instant),
    /// The supervisor has reported all signals that it received.
    Answered,
}

/// What the guardian should do about a signal. The `i32` is the signal's number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SignalAction {
    /// Ask the supervisor whether it received the signal too.
    Ask(i32),
    /// The command has received the signal directly.
    Delivered(i32),
    /// The signal was broadcast while the command was starting, so the command may have missed it.
    MaybeDelivered(i32),
    /// Forward the signal this many times.
    Forward(i32, usize),
}

/// Recent signals, kept until it is clear whether they must be forwarded to the command.
#[derive(Debug, Default)]
pub(super) struct SignalLog {
    /// The signals that are not decided yet.
    undecided: Vec<SignalCount>,
    /// Recent broadcasts, to recognise duplicates: `timeout` signals both the group and the
    /// supervisor, whose report of the second signal may come late.
    reached: Vec<(i32, Instant)>,
}

impl SignalLog {
    pub(super) fn record(&mut self, number: i32, recipient: Recipient, now: Instant) {
        let known = self.undecided.iter().position(|count| count.number == number);
        let at = known.unwrap_or_else(|| {
            let query = SupervisorQuery::NotSent;
            self.undecided.push(SignalCount {
                number,
                first: now,
                supervisor: 0,
                guardian: 0,
                query,
            });
            self.undecided.len() - 1
        });
        match recipient {
            Recipient::Supervisor => self.undecided[at].supervisor += 1,
            Recipient::Guardian => self.undecided[at].guardian += 1,
        }
    }

    /// Records the supervisor's answer to [`SignalAction::Ask`].
    pub(super) fn answer(&mut self, number: i32) {
        for count in self.undecided.iter_mut().filter(|count| count.number == number) {
            count.query = SupervisorQuery::Answered;
        }
    }

    pub(super) fn due(&self) -> Option<Instant> {
        self.undecided.iter().map(SignalCount::due).min()
    }

    /// Returns the next verdict that is due. `began` is the command's start time. `can_answer`
    /// returns whether the supervisor is alive and not stopped.
    pub(super) fn judge(
        &mut self,
        now: Instant,
        began: Instant,
        can_answer: impl Fn() -> bool,
    ) -> Option<SignalAction> {
        let at = self.undecided.iter().position(|count| count.due() <= now)?;
        let count = &mut self.undecided[at];
        match count.query {
            SupervisorQuery::NotSent if count.supervisor == 0 => {
                count.query = SupervisorQuery::Sent(now + POLL_INTERVAL);
                return Some(SignalAction::Ask(count.number));
            }
            SupervisorQuery::Sent(recheck)
                if count.supervisor == 0
                    && recheck < count.first + ANSWER_TIMEOUT
                    && can_answer() =>
            {
                count.query = SupervisorQuery::Sent(now + POLL_INTERVAL);
                return None;
            }
            _ => {}
        }
        let SignalCount { number, first, supervisor, guardian, .. } = self.undecided.remove(at);
        self.reached.retain(|(_, when)| *when + LATE_REPORT_WINDOW > now);
        let to_all = supervisor > 0 && guardian > 0;
        let is_echo = guardian == 0 && self.reached.iter().any(|(known, _)| *known == number);
        if is_echo || to_all {
            self.reached.push((number, now));
        }
        Some(match is_echo || to_all {
            true if first > began => SignalAction::Delivered(number),
            true => SignalAction::MaybeDelivered(number),
            false => SignalAction::Forward(number, supervisor + guardian),
        })
    }
}

impl SignalCount {
    fn due(&self) -> Instant {
        match self.query {
            SupervisorQuery::Sent(recheck) if self.supervisor == 0 => recheck,
            _ => self.first + SAME_SIGNAL_WINDOW,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TERM: i32 = 15;

    /// The verdicts for signals that these processes received long after the command began.
    fn judged(count: &[Recipient]) -> SignalAction {
        let began = Instant::now();
        let now = began + SAME_SIGNAL_WINDOW * 10;
        let mut signal_log = SignalLog::default();
        for recipient in count {
            signal_log.record(TERM, *recipient, now);
        }
        assert_eq!(
            signal_log.judge(now, began, || true),
            None,
            "judged before a slow sender was done"
        );
        signal_log.judge(now + SAME_SIGNAL_WINDOW, began, || true).unwrap()
    }

    #[test]
    fn a_signal_to_all_is_not_passed_on() {
        assert_eq!(
            judged(&[Recipient::Supervisor, Recipient::Guardian]),
            SignalAction::Delivered(TERM)
        );
        assert_eq!(
            judged(&[Recipient::Guardian, Recipient::Supervisor]),
            SignalAction::Delivered(TERM)
        );
        // timeout(1) signals the program, and then its group.
        let twice = [Recipient::Supervisor, Recipient::Supervisor, Recipient::Guardian];
        assert_eq!(judged(&twice), SignalAction::Delivered(TERM));
    }

    #[test]
    fn a_signal_to_the_program_is_passed_on_as_often_as_it_came() {
        assert_eq!(judged(&[Recipient::Supervisor]), SignalAction::Forward(TERM, 1));
        assert_eq!(
            judged(&[Recipient::Supervisor, Recipient::Supervisor]),
            SignalAction::Forward(TERM, 2)
        );
    }

    #[test]
    fn signal_to_the_guardian_alone_is_passed_on() {
        let began = Instant::now();
        let now = began + SAME_SIGNAL_WINDOW * 10;
        for (comes_late, expected) in
            [(false, SignalAction::Forward(TERM, 1)), (true, SignalAction::Delivered(TERM))]
        {
            let mut signal_log = SignalLog::default();
            signal_log.record(TERM, Recipient::Guardian, now);
            assert_eq!(
                signal_log.judge(now + SAME_SIGNAL_WINDOW, began, || true),
                Some(SignalAction::Ask(TERM))
            );
            assert_eq!(signal_log.judge(now + SAME_SIGNAL_WINDOW * 2, began, || true), None);
            if comes_late {
                signal_log.record(TERM, Recipient::Supervisor, now + SAME_SIGNAL_WINDOW * 3);
            }
            signal_log.answer(TERM);
            assert_eq!(
                signal_log.judge(now + SAME_SIGNAL_WINDOW * 3, began, || true),
                Some(expected)
            );
        }
    }

    #[test]
    fn guardian_waits_for_a_slow_program_but_not_a_stopped_one() {
        let began = Instant::now();
        let (now, seconds) = (began + SAME_SIGNAL_WINDOW * 10, Duration::from_secs);
        let mut signal_log = SignalLog::default();
        signal_log.record(TERM, Recipient::Guardian, now);
        assert_eq!(
            signal_log.judge(now + SAME_SIGNAL_WINDOW, began, || true),
            Some(SignalAction::Ask(TERM))
        );
        assert_eq!(signal_log.judge(now + seconds(5), began, || true), None);
        assert_eq!(signal_log.due(), Some(now + seconds(5) + POLL_INTERVAL));
        let stopped = signal_log.judge(now + seconds(6), began, || false);
        assert_eq!(stopped, Some(SignalAction::Forward(TERM, 1)));
    }

    #[test]
    fn a_late_word_about_a_signal_to_all_is_not_passed_on() {
        let began = Instant::now();
        let now = began + SAME_SIGNAL_WINDOW;
        let mut signal_log = SignalLog::default();
        signal_log.record(TERM, Recipient::Supervisor, now);
        signal_log.record(TERM, Recipient::Guardian, now);
        assert_eq!(
            signal_log.judge(now + SAME_SIGNAL_WINDOW, began, || true),
            Some(SignalAction::Delivered(TERM))
        );
        signal_log.record(TERM, Recipient::Supervisor, now + SAME_SIGNAL_WINDOW * 2);
        assert_eq!(
            signal_log.judge(now + SAME_SIGNAL_WINDOW * 3, began, || true),
            Some(SignalAction::Delivered(TERM))
        );
    }

    #[test]
    fn a_signal_to_all_while_the_command_begins_is_in_doubt() {
        let began = Instant::now();
        let mut signal_log = SignalLog::default();
        signal_log.record(TERM, Recipient::Supervisor, began);
        signal_log.record(TERM, Recipient::Guardian, began);
        assert_eq!(
            signal_log.judge(began + SAME_SIGNAL_WINDOW, began, || true),
            Some(SignalAction::MaybeDelivered(TERM))
        );
        assert_eq!(signal_log.due(), None);
    }
}
