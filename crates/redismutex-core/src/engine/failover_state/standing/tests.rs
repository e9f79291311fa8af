use super::*;
use crate::protocol::failover::reading::CutRecord::{Absent, Ended};

/// How much earlier `read` takes its first reading.
const FIRST_READING: Duration = Duration::from_nanos(2);

fn at(seconds: u64) -> Instant {
    Instant(0) + Duration::from_secs(1000 + seconds)
}

fn listed(live: u32, silent: u32) -> ListedReplicas {
    ListedReplicas { history: 7, live, silent, lag: Duration::ZERO, has_backlog: true }
}

/// A client that has connected at second 0 to a primary with these live replicas.
fn connected(live: u32) -> PrimaryState {
    let mut state = PrimaryState::default();
    state.on_handshake(Some(listed(live, 0)), at(0));
    state
}

impl PrimaryState {
    /// Takes three equal readings, because the first sight of a cut decides nothing.
    fn read(&mut self, second: u64, replicas: ListedReplicas, record: CutRecord) -> Standing {
        for before in [FIRST_READING, FIRST_READING / 2].map(|by| at(second).earlier(by)) {
            self.on_reading(ReplicaPoll { replicas, record }, before, before);
        }
        self.read_once(second, replicas, record)
    }

    fn read_once(&mut self, second: u64, replicas: ListedReplicas, record: CutRecord) -> Standing {
        self.on_reading(ReplicaPoll { replicas, record }, at(second), at(second));
        self.standing(at(second))
    }

    fn ask(&mut self, second: u64, answer: Answer) -> Standing {
        assert!(self.begin_question(at(second), at(second)), "no question is due");
        self.on_answer(answer, at(second));
        self.standing(at(second))
    }
}

fn failed() -> Answer {
    Answer::Failed("no such name".into())
}

/// A stop that ends by itself after `left_s`.
fn cut_off(silent: u32, left_s: u64) -> Standing {
    let left = Duration::from_secs(left_s) - FIRST_READING;
    Standing::Stopped(Stop::CutOff { silent, left, can_read_record: true })
}

#[test]
fn handshake_is_a_whole_reading_only_where_no_record_can_be_read() {
    let mut state = connected(2);
    assert_eq!(state.standing(at(0)), Standing::NeedsReading);
    state.on_refused(ReadingForm::Script, at(0));
    assert_eq!(state.standing(at(0)), Standing::Counts);
    assert!(state.lacks_record());

    let mut alone = PrimaryState::default();
    alone.on_handshake(Some(ListedReplicas { has_backlog: false, ..listed(0, 0) }), at(0));
    assert!(!alone.is_reading_due(at(2)) && alone.is_reading_due(at(3)));
    assert!(!PrimaryState::default().is_reading_due(at(9)), "INFO names no replication id");
}

#[test]
fn reading_ends_when_its_slowest_live_replica_could_be_silent() {
    let mut state = connected(2);
    state.read(10, ListedReplicas { lag: Duration::from_secs(1), ..listed(2, 0) }, Absent);
    assert_eq!(state.standing(at(11)), Standing::Counts);
    assert_eq!(state.standing(at(12)), Standing::NeedsReading);
}

#[test]
fn standing_follows_from_the_loss_and_the_answer() {
    let unconfirmed = Standing::Stopped(Stop::Unconfirmed("no such name".into()));
    let replaced = Standing::Stopped(Stop::Replaced);
    for (had, now, answer, expected) in [
        (2, listed(0, 2), Answer::Confirmed(at(10)), cut_off(2, 3600)),
        (2, listed(0, 2), Answer::OtherPrimary, replaced.clone()),
        (2, listed(1, 1), failed(), Standing::Counts),
        (2, listed(1, 0), Answer::OtherPrimary, replaced),
        (2, listed(0, 0), failed(), Standing::Counts),
        (1, listed(0, 1), Answer::Confirmed(at(10)), Standing::Counts),
        (1, listed(0, 1), failed(), unconfirmed),
    ] {
        let mut state = connected(had);
        assert_eq!(state.read(10, now, Absent), Standing::NeedsAnswer, "{now:?}");
        assert_eq!(state.ask(10, answer), expected, "{now:?}");
    }
}

#[test]
fn late_question_holds_back_only_a_primary_that_is_cut_off() {
    for (now, expected) in [(listed(0, 0), Standing::Counts), (listed(0, 1), Standing::NeedsAnswer)]
    {
        let mut state = connected(1);
        state.read(10, now, Absent);
        assert!(state.begin_question(at(10), at(10)));
        state.on_late_question();
        assert_eq!(state.standing(at(10)), expected);
        assert!(!state.begin_question(at(30), at(30)), "one at a time");
    }
}

#[test]
fn own_copy_of_a_cut_ends_as_the_record_would() {
    let other_id = ListedReplicas { history: 8, ..listed(0, 0) };
    for (second, now, record, is_stopped) in [
        (100, listed(0, 0), Absent, true),
        (100, listed(1, 0), Absent, false),
        (100, listed(0, 2), Ended, false),
        (100, other_id, Absent, false),
        (3610, listed(0, 0), Absent, false),
    ] {
        let mut state = connected(2);
        state.read(10, listed(0, 2), Absent);
        state.read(second, now, record);
        assert_eq!(state.stop(at(second)).is_some(), is_stopped, "{second} {now:?} {record:?}");
    }
}

#[test]
fn failback_confirms_no_reply_from_before_the_demotion() {
    let mut state = connected(1);
    assert_eq!(state.read(10, listed(0, 1), Absent), Standing::NeedsAnswer);
    let promoted = ListedReplicas { history: 8, ..listed(1, 0) };
    assert_eq!(state.read_once(11, promoted, Absent), Standing::Counts);
    assert!(matches!(state.standing(at(10)), Standing::Stopped(Stop::Unconfirmed(_))));
}

#[test]
fn new_process_obeys_the_record_only_until_that_expires() {
    let mut state = connected(0);
    let record = CutRecord::Silent { count: 2, left: Duration::from_secs(3) };
    let stop = Stop::CutOff { silent: 2, left: Duration::from_secs(3), can_read_record: true };
    assert_eq!(state.read(0, listed(0, 0), record), Standing::Stopped(stop));
    assert!(state.is_reading_due(at(0)), "a replica may return at any time");
    assert_eq!(state.read(4, listed(0, 0), Absent), Standing::Counts);
}

#[test]
fn asking_ends_five_minutes_after_a_loss_until_the_next() {
    let mut state = connected(3);
    for second in [10, 309, 315] {
        assert_eq!(state.read(second, listed(2, 0), Absent), Standing::NeedsAnswer);
        state.ask(second, Answer::Confirmed(at(second)));
    }
    assert_eq!(state.read(400, listed(2, 0), Absent), Standing::Counts);
    assert_eq!(state.read(410, listed(1, 0), Absent), Standing::NeedsAnswer);
}

#[test]
fn client_at_a_stopped_primary_never_stops_asking() {
    let mut state = connected(2);
    for second in [10, 400, 800] {
        assert_eq!(state.read(second, listed(0, 2), Absent), Standing::NeedsAnswer);
        assert_eq!(state.ask(second, Answer::Confirmed(at(second))), cut_off(2, 3610 - second));
    }
}

#[test]
fn only_a_later_look_up_confirms_a_replaced_server() {
    let mut state = connected(1);
    state.read(10, listed(0, 0), Absent);
    state.ask(10, Answer::OtherPrimary);
    state.on_handshake(Some(listed(0, 0)), at(9));
    state.read(15, listed(0, 0), Absent);
    assert_eq!(state.ask(15, failed()), Standing::Stopped(Stop::Replaced));
    state.read(20, listed(0, 0), Absent);
    assert_eq!(state.ask(20, Answer::Confirmed(at(20))), Standing::Counts);
}

#[test]
fn readings_resume_when_info_is_allowed_again() {
    let mut state = connected(2);
    assert!(!state.on_refused(ReadingForm::Script, at(10)));
    assert!(state.on_refused(ReadingForm::Info, at(10)), "the first refusal is logged");
    assert_eq!(state.standing(at(11)), Standing::Counts);
    assert!(!state.is_reading_due(at(14)) && state.is_reading_due(at(15)));
    assert!(!state.on_refused(ReadingForm::Info, at(15)));
    assert!(!state.is_reading_due(at(19)) && state.is_reading_due(at(20)));

    assert_eq!(state.read(20, listed(2, 0), CutRecord::Unread), Standing::NeedsReading);
    assert_eq!(state.reading_form(), ReadingForm::Script);
    state.read(30, listed(0, 2), Absent);
    assert_eq!(state.ask(30, Answer::Confirmed(at(30))), cut_off(2, 3600));
}

/// A primary that has stalled answers before it reads what its replicas have sent meanwhile.
#[test]
fn first_sight_of_a_cut_needs_another_reading() {
    let mut state = connected(2);
    for _sharer in 0..2 {
        assert_eq!(state.read_once(10, listed(0, 2), Absent), Standing::NeedsReading);
    }
    assert_eq!(state.read_once(11, listed(2, 0), Absent), Standing::Counts);
}

/// A client that asked the address at a successor could be led back to the former primary.
#[test]
fn only_a_process_that_may_have_restarted_inherits_the_missing_replicas() {
    let mut replaced = connected(2);
    replaced.read(10, listed(0, 0), Absent);
    replaced.ask(10, Answer::OtherPrimary);
    for (former, live, expected) in [
        (connected(2), 0, Standing::NeedsAnswer),
        (connected(2), 1, Standing::Counts),
        (replaced, 0, Standing::Counts),
    ] {
        let mut state = former.for_next_process(Some(listed(live, 0)));
        state.on_handshake(Some(listed(live, 0)), at(20));
        assert_eq!(state.read(30, listed(live, 0), Absent), expected, "{live}");
    }
}

#[test]
fn reading_that_was_sent_during_the_same_stall_confirms_no_cut() {
    let mut state = connected(2);
    let silent = ReplicaPoll { replicas: listed(0, 2), record: Absent };
    for sent in [10, 11] {
        state.on_reading(silent, at(sent), at(12));
        assert_eq!(state.standing(at(sent)), Standing::NeedsReading, "{sent}");
    }
    assert_eq!(state.read_once(12, listed(2, 0), Absent), Standing::Counts);
}

/// A primary that thaws in the middle of a turn answers in two turns before it hears its replicas.
#[test]
fn only_the_second_confirmation_of_a_cut_decides() {
    let mut state = connected(2);
    for second in [10, 11] {
        assert_eq!(state.read_once(second, listed(0, 2), Absent), Standing::NeedsReading);
    }
    assert_eq!(state.read_once(12, listed(0, 2), Absent), Standing::NeedsAnswer);
}

/// An operator may have ended the stop since the last reading.
#[test]
fn reading_travels_with_a_request_at_a_stopped_primary_while_a_question_is_due() {
    let mut state = connected(2);
    assert_eq!(state.read(10, listed(0, 2), Absent), Standing::NeedsAnswer);
    assert!(state.is_reading_due(at(10)));
}
