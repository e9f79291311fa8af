//! The view, driven by samples and keys, and drawn on a buffer.

use super::super::draw::draw;
use super::*;
use crate::report::holders::HolderView;
use crate::tools::locks::LockRow;
use crate::tools::top::LockTracker;
use ratatui::Terminal;
use ratatui::backend::TestBackend;
use ratatui::style::Color;
use std::time::SystemTime;

fn row(key: &str, fence: u64, waiting: u64, left_s: u64) -> LockRow {
    LockRow {
        key: key.into(),
        holder: HolderView {
            label: Some(format!("web-1:7 {key}.sh")),
            age: Some(Duration::from_secs(3)),
            remaining: Some(Duration::from_secs(left_s)),
            fence: Some(fence),
            share: None,
        },
        shares: None,
        waiting,
        longest_wait: None,
        server_time: SystemTime::UNIX_EPOCH,
    }
}

/// The state, fed as the polling thread feeds it.
struct Top(TopState, LockTracker);

impl Top {
    fn new(address: String) -> Self {
        Self(TopState::new(address), LockTracker::default())
    }

    fn update(&mut self, rows: Result<Vec<LockRow>, String>, now: Instant) {
        self.0.update(rows.map(|rows| self.1.list(rows, now)), now);
    }
}

impl std::ops::Deref for Top {
    type Target = TopState;

    fn deref(&self) -> &TopState {
        &self.0
    }
}

impl std::ops::DerefMut for Top {
    fn deref_mut(&mut self) -> &mut TopState {
        &mut self.0
    }
}

fn view() -> (Top, Instant) {
    let mut state = Top::new("localhost:6379".into());
    let now = Instant::now();
    state.update(Ok(vec![row("build", 1, 0, 30), row("deploy", 2, 3, 30)]), now);
    (state, now)
}

fn press(state: &mut TopState, keys: &str) {
    for character in keys.chars() {
        state.key(KeyEvent::from(KeyCode::Char(character)));
    }
}

fn keys(state: &TopState) -> Vec<String> {
    state.shown().map(LockView::key).collect()
}

fn drawn(state: &mut TopState) -> String {
    drawn_at(state, 110)
}

fn drawn_at(state: &mut TopState, width: u16) -> String {
    let mut terminal = Terminal::new(TestBackend::new(width, 14)).unwrap();
    terminal.draw(|frame| draw(frame, state)).unwrap();
    terminal.backend().to_string()
}

#[test]
fn every_lock_is_drawn_with_what_is_known_of_it() {
    let (mut state, _) = view();
    let picture = drawn(&mut state);
    for word in ["localhost:6379", "KEY", "deploy", "web-1:7 build.sh", "|||", "30s]", "Quit"] {
        assert!(picture.contains(word), "{word} is missing:\n{picture}");
    }
}

#[test]
fn a_lease_that_runs_out_turns_yellow_then_red() {
    let (mut state, now) = view();
    let colours = [30, 12, 3].map(|left| {
        // On the second row: the bar of the selection hides the colours of the first.
        state.update(Ok(vec![row("build", 1, 0, 30), row("zoo", 9, 0, left)]), now);
        let mut terminal = Terminal::new(TestBackend::new(110, 14)).unwrap();
        terminal.draw(|frame| draw(frame, &mut state)).unwrap();
        let cells = terminal.backend().buffer().content();
        cells.iter().rfind(|cell| cell.symbol() == "|").map(|cell| cell.fg)
    });
    assert_eq!(colours, [Color::Green, Color::Yellow, Color::Red].map(Some));
}

#[test]
fn a_changed_fence_is_a_hand_off() {
    let (mut state, now) = view();
    for (second, fence) in [(1, 10), (2, 11), (3, 11), (4, 12)] {
        let at = now + Duration::from_secs(second);
        state.update(Ok(vec![row("build", fence, 0, 30), row("deploy", 2, 3, 30)]), at);
    }
    assert_eq!(state.shown().next().unwrap().hand_offs, 3.0 / 4.0);
    assert_eq!(state.shown().last().unwrap().hand_offs, 0.0);
    state.update(Ok(vec![row("build", 12, 0, 30)]), now + Duration::from_secs(60));
    assert_eq!(state.shown().next().unwrap().hand_offs, 0.0);
}

#[test]
fn more_hand_offs_than_looks_are_shown_as_a_lower_bound() {
    let (mut state, now) = view();
    for look in 1..=20 {
        // A thousand a second; the other once in five seconds.
        let rows = vec![row("build", 500 * look, 0, 30), row("deploy", 2 + look / 10, 3, 30)];
        state.update(Ok(rows), now + Duration::from_millis(500 * look));
    }
    let picture = drawn(&mut state);
    assert!(picture.contains("≥2.0") && picture.contains(" 0.2"), "{picture}");
    assert!(picture.contains("hand-offs/s ≥2.2"), "the sum is one, too: {picture}");
}

#[test]
fn s_sorts_and_the_bar_stays_on_its_lock() {
    let (mut state, _) = view();
    assert_eq!(keys(&state), ["build", "deploy"]);
    press(&mut state, "s");
    assert_eq!(keys(&state), ["deploy", "build"]);
    assert_eq!(state.selected_key().unwrap(), b"build");
    press(&mut state, "k");
    assert_eq!(state.selected_key().unwrap(), b"deploy");
    press(&mut state, "kjjj");
    assert_eq!(state.selected_key().unwrap(), b"build");
}

#[test]
fn the_filter_takes_letters_that_are_keys_elsewhere() {
    let (mut state, _) = view();
    press(&mut state, "/q");
    assert!(keys(&state).is_empty() && !state.should_quit);
    assert!(drawn(&mut state).contains("none matches"));
    state.key(KeyEvent::from(KeyCode::Backspace));
    press(&mut state, "DEPL");
    state.key(KeyEvent::from(KeyCode::Enter));
    assert_eq!(keys(&state), ["deploy"]);
    state.key(KeyEvent::from(KeyCode::Esc));
    assert_eq!(keys(&state).len(), 2);
}

#[test]
fn frozen_screen_keeps_its_content() {
    let (mut state, now) = view();
    press(&mut state, " ");
    state.update(Ok(Vec::new()), now);
    assert_eq!(keys(&state).len(), 2);
    press(&mut state, " ");
    state.update(Ok(Vec::new()), now);
    assert!(drawn(&mut state).contains("found no lock"));
}

#[test]
fn trouble_is_told_and_the_last_look_stays() {
    let (mut state, now) = view();
    state.update(Err("connection refused".into()), now);
    let picture = drawn(&mut state);
    assert!(picture.contains("connection refused") && picture.contains("deploy"), "{picture}");
}

#[test]
fn server_that_pauses_is_told_beside_its_locks() {
    let (mut state, _) = view();
    state.pause = Some(Pause::ordinary(Duration::from_secs(12)));
    let picture = drawn(&mut state);
    assert!(picture.contains("paused for 12s") && picture.contains("deploy"), "{picture}");
}

#[test]
fn q_and_ctrl_c_leave_and_question_mark_helps() {
    let (mut state, _) = view();
    press(&mut state, "?");
    assert!(drawn(&mut state).contains("filter by key or holder"));
    press(&mut state, "j");
    assert!(!state.help && !state.should_quit);
    press(&mut state, "q");
    assert!(state.should_quit);
    let (mut state, _) = view();
    press(&mut state, "/");
    state.key(KeyEvent::new(KeyCode::Char('c'), KeyModifiers::CONTROL));
    assert!(state.should_quit);
}

/// Keys and holders as long as they are in earnest.
fn long_names() -> Top {
    let mut state = Top::new("redis://locks.internal:6379/0".into());
    let keys = ["app:production:tenant-118:invoice:4711", "app:production:tenant-118:invoice:4712"];
    state.update(Ok(keys.map(|key| row(key, 1, 2, 30)).to_vec()), Instant::now());
    state
}

#[test]
fn keys_come_first_where_there_is_little_room() {
    let mut state = long_names();
    for (width, words) in [
        (80, &["invoice:4711", "invoice:4712", "web-1:7", "30s", "WAITERS"][..]),
        (60, &["invoice:4711", "invoice:4712", "web-1:7", "30s", "Quit"]),
        (40, &["invoice:4711", "invoice:4712", "30s", "Quit"]),
    ] {
        let picture = drawn_at(&mut state, width);
        for word in words {
            assert!(picture.contains(word), "{word} is missing at {width} columns:\n{picture}");
        }
    }
    for width in 1..30 {
        drawn_at(&mut state, width);
    }
}

#[test]
fn the_selected_lock_is_marked_without_colours() {
    let mut state = long_names();
    press(&mut state, "j");
    let picture = drawn_at(&mut state, 80);
    let marked = picture.lines().find(|line| line.contains("> ")).unwrap();
    assert!(marked.contains(":4712"), "{picture}");
}

#[test]
fn an_old_picture_says_its_age() {
    let (mut state, now) = view();
    assert!(!drawn(&mut state).contains("as of"));
    state.now = now + Duration::from_secs(12);
    assert!(drawn(&mut state).contains("as of 12s ago"));
    state.update(Err("connection refused".into()), now + Duration::from_secs(13));
    assert!(drawn(&mut state).contains("as of 13s ago: connection refused"));
}

#[test]
fn an_opened_lock_tells_who_had_it_before() {
    let (mut state, now) = view();
    state.key(KeyEvent::from(KeyCode::Enter));
    assert!(drawn(&mut state).contains("none since top was started"));
    let mut next = row("build", 5, 0, 30);
    next.holder.label = Some("web-2:8 next.sh".into());
    state.update(Ok(vec![next]), now + Duration::from_secs(1));
    let picture = drawn(&mut state);
    for word in ["web-2:8 next.sh", "web-1:7 build.sh, for 3.0s", "Back"] {
        assert!(picture.contains(word), "{word} is missing:\n{picture}");
    }
    state.update(Ok(Vec::new()), now + Duration::from_secs(2));
    assert!(drawn(&mut state).contains("nobody"), "it is free now");
    state.key(KeyEvent::from(KeyCode::Esc));
    assert!(state.detail.is_none() && !state.should_quit);
}

#[test]
fn names_of_any_length_are_drawn() {
    let mut state = Top::new("localhost".into());
    state.update(Ok(vec![row(&"k".repeat(70_000), 1, 0, 30)]), Instant::now());
    for width in [20, 80, 200] {
        drawn_at(&mut state, width);
        state.key(KeyEvent::from(KeyCode::Enter));
    }
}

#[test]
fn a_long_list_scrolls_with_the_selection() {
    let (mut state, now) = view();
    let rows = |count| Ok((0..count).map(|it| row(&format!("k{it:03}"), 1, 0, 30)).collect());
    state.update(rows(100), now);
    // The screen has room for ten locks.
    let shows = |state: &mut Top, keys, first: &str, selected: &str| {
        press(state, keys);
        let picture = drawn(state);
        assert!(picture.lines().nth(3).unwrap().contains(first), "{picture}");
        assert!(picture.contains(&format!("> {selected}")), "{picture}");
    };
    shows(&mut state, "jjjjjjjjj", "k000", "k009");
    shows(&mut state, "j", "k001", "k010");
    shows(&mut state, "Gjk", "k089", "k098");
    shows(&mut state, "k", "k089", "k097");
    state.update(rows(12), now);
    shows(&mut state, "", "k002", "k011");
    shows(&mut state, "g", "k000", "k000");
}

#[test]
fn hold_time_is_shown_only_where_it_is_known() {
    let (mut state, now) = view();
    let mut rows = vec![row("ours", 1, 0, 30), row("plain", 2, 0, 30)];
    rows[0].holder.age = Some(Duration::from_secs(185));
    rows[1].holder.age = None;
    state.update(Ok(rows), now);
    for width in [68, 80, 92, 110, 118] {
        let picture = drawn_at(&mut state, width);
        let lines: Vec<_> = picture.lines().skip(2).collect();
        let column = lines[0].split_once("HELD").unwrap().0.chars().count();
        let cell = |line: &str| line.chars().skip(column).take(6).collect::<String>();
        assert_eq!([cell(lines[1]), cell(lines[2])], ["3m 05s", "-     "], "{picture}");
    }
}
