//! The verdict must be able to be bad: histories that break the mutex are called broken.

use super::{History, Hold, parse};

fn hold(worker: usize, waiting: u64, acquired: u64, releasing: u64, fence: u64) -> Hold {
    Hold { worker, waiting, acquired, releasing, released: releasing + 1, fence: Some(fence) }
}

#[test]
fn one_after_another_is_no_violation() {
    let history = History::new(2, vec![hold(1, 5, 20, 30, 2), hold(0, 0, 10, 20, 1)]);
    assert_eq!(history.violations(), Vec::<String>::new());
}

#[test]
fn an_overlap_is_found_behind_a_short_hold() {
    // The third overlaps the first, and not its neighbour in the order.
    let history =
        History::new(3, vec![hold(0, 0, 10, 100, 1), hold(1, 0, 20, 30, 2), hold(2, 0, 40, 50, 3)]);
    let found = history.violations();
    assert_eq!(found.len(), 2);
    assert!(found[1].contains("worker 3 held the lock while worker 1"), "{found:?}");
}

#[test]
fn a_fence_that_does_not_grow_is_found() {
    let history = History::new(2, vec![hold(0, 0, 10, 20, 7), hold(1, 0, 30, 40, 7)]);
    assert_eq!(history.violations(), ["fence 7 was followed by 7"]);
}

#[test]
fn only_who_already_waited_was_handed_the_lock() {
    let history = History::new(
        2,
        vec![hold(0, 0, 10, 20, 1), hold(1, 15, 23, 30, 2), hold(0, 35, 40, 50, 3)],
    );
    assert_eq!([0, 1, 2].map(|at| history.hand_off(at)), [None, Some(3), None]);
}

#[test]
fn lines_are_read_as_written() {
    assert_eq!(parse(0, "1 2 3 4 9"), Some(hold(0, 1, 2, 3, 9)));
    assert_eq!(parse(0, "1 2 3 4 -").map(|hold| hold.fence), Some(None));
    for wrong in ["", "1 2 3 4", "1 2 3 4 x", "2 1 3 4 9", "1 2 3 4 9 9"] {
        assert_eq!(parse(0, wrong), None, "{wrong}");
    }
}

#[test]
fn fairness_counts_workers_that_never_held_the_lock() {
    let holds = vec![hold(0, 0, 10, 20, 1), hold(1, 0, 30, 40, 2)];
    let jain = |workers| History::new(workers, holds.clone()).check().0.jain;
    assert!((jain(2) - 1.0).abs() < 1e-9);
    assert!((jain(8) - 0.25).abs() < 1e-9);
}

#[test]
fn gap_of_a_failover_is_found_and_drawn_together() {
    let holds = vec![hold(0, 0, 10, 20, 1), hold(1, 5, 21, 30, 2), hold(0, 25, 5_030, 5_040, 3)];
    let history = History { failover: Some(25), ..History::new(2, holds) };
    assert_eq!(history.first_after_failover(), Some(2));
    let folded = history.folded();
    let held = |history: &History| (history.holds[1].acquired, history.holds[1].releasing);
    assert_eq!((held(&folded), folded.gap_before(2)), (held(&history), 40));
    assert_eq!(folded.holds[2].releasing - folded.holds[2].acquired, 10);
    assert_eq!(folded.violations(), Vec::<String>::new());
}

#[test]
fn a_semaphore_may_overlap_up_to_its_limit() {
    // Fences 2 and 1 were requested together, so either may be seen first.
    let holds = vec![hold(0, 0, 10, 100, 2), hold(1, 0, 20, 60, 1), hold(2, 0, 40, 50, 3)];
    let violations = |limit| History { limit, ..History::new(3, holds.clone()) }.violations();
    assert_eq!(violations(3), Vec::<String>::new());
    let found = violations(2);
    assert!(found.len() == 1 && found[0].starts_with("worker 3 held"), "{found:?}");
    assert_eq!(History { limit: 5, ..History::new(3, holds) }.check().1, 3);
}

#[test]
fn a_semaphore_with_a_stale_or_repeated_fence_is_found() {
    for (waiting, fence) in [(15, 6), (0, 7)] {
        let holds = vec![hold(0, 0, 10, 50, 7), hold(1, waiting, 20, 30, fence)];
        assert_eq!(History { limit: 2, ..History::new(2, holds) }.violations().len(), 1);
    }
}
