//! `redismutex top`: a live full-screen view of the locks.

mod detail;
mod draw;
mod history;
mod shutdown;
mod state;
mod widgets;

pub(super) use draw::draw;
pub(super) use state::TopState;

use super::locks::{LockFinder, Snapshot};
use super::ls;
use super::poller::Poller;
use crate::args::TopArgs;
use crate::exit::{Failure, of_signal};
use crate::server::connect;
use crate::text;
use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{self, Event, KeyEventKind};
use redismutex::Inspection;
use redismutex_core::engine::lock;
use shutdown::ShutdownWatcher;
use std::io::{self, IsTerminal as _};
use std::os::unix::ffi::OsStrExt as _;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// The longest delay before a key press or a new sample is noticed.
const EVENT_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How often the age of stale data is redrawn.
const AGE_REDRAW_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest refresh interval on a dumb terminal.
const PLAIN_INTERVAL: Duration = Duration::from_secs(2);

/// The key of the lock in the detail view, shared with the polling thread.
type OpenedKey = Arc<Mutex<Option<Vec<u8>>>>;

/// One poll: all locks, and the inspection for the detail view.
type PollResult = (Result<Snapshot, String>, Option<(Vec<u8>, Inspection)>);

pub(crate) fn run(args: &TopArgs) -> Result<u8, Failure> {
    if !io::stdout().is_terminal() || !io::stdin().is_terminal() {
        return Err(Failure::usage("top needs a terminal: `redismutex ls --watch` does not"));
    }
    let mutex = connect(&args.server)?;
    let pattern = args.pattern.as_ref().map(|pattern| pattern.as_bytes().to_vec());
    let finder = LockFinder::new(mutex, pattern);
    if text::is_dumb() {
        return ls::watch_as_text(finder, args.delay.max(PLAIN_INTERVAL));
    }
    let state = TopState::new(finder.mutex.address().to_owned());
    let opened = OpenedKey::default();
    let poller = Poller::with_idle(finder, args.delay, sampler(opened.clone()), LockFinder::idle)?;
    let shutdown = ShutdownWatcher::watch()?;
    // `try_init` also installs a panic hook that restores the terminal.
    let mut terminal = ratatui::try_init()?;
    let shown = show(&mut terminal, state, &poller, &opened, &shutdown);
    ratatui::restore();
    if let Some(signal) = shutdown.signal() {
        return Ok(of_signal(signal));
    }
    shown?;
    Ok(0)
}

fn sampler(opened: OpenedKey) -> impl FnMut(&mut LockFinder) -> PollResult + Send + 'static {
    move |finder| {
        let sample = finder.locks().map_err(|failure| match failure.code {
            crate::exit::UNAVAILABLE => format!("no answer: {}", failure.message),
            _ => failure.message,
        });
        let key = lock(&opened).clone();
        let seen = key.and_then(|key| finder.mutex.inspect(&key).ok().map(|seen| (key, seen)));
        (sample, seen)
    }
}

fn show(
    terminal: &mut DefaultTerminal,
    mut state: TopState,
    poller: &Poller<PollResult>,
    opened: &OpenedKey,
    shutdown: &ShutdownWatcher,
) -> io::Result<()> {
    let mut drawn = None::<Instant>;
    // A signal ends the loop, so that the terminal is restored.
    while !state.should_quit && shutdown.signal().is_none() {
        while let Some((seen, detail)) = poller.next_within(Duration::ZERO) {
            state.pause_left = seen.as_ref().ok().and_then(|seen| seen.pause_left);
            state.is_paced = seen.as_ref().is_ok_and(|seen| seen.is_paced);
            state.update(seen.map(|seen| seen.locks), Instant::now());
            if let Some((key, seen)) = detail {
                state.update_detail(&key, seen);
            }
            drawn = None;
        }
        if drawn.is_none_or(|when| when.elapsed() >= AGE_REDRAW_INTERVAL) {
            state.now = Instant::now();
            terminal.draw(|frame| draw(frame, &mut state))?;
            drawn = Some(state.now);
        }
        if !event::poll(EVENT_POLL_INTERVAL)? {
            continue;
        }
        match event::read()? {
            Event::Key(key) if key.kind != KeyEventKind::Release => state.key(key),
            _ => {}
        }
        let key = state.detail.as_ref().map(|detail| detail.key.clone());
        *lock(opened) = key;
        // Both a key press and a resize need a redraw.
        drawn = None;
    }
    Ok(())
}
