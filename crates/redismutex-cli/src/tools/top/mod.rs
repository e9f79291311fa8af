//! `redismutex top`: a live full-screen view of the locks.

mod detail;
mod draw;
mod history;
mod list;
mod shutdown;
mod state;
mod widgets;

pub(super) use draw::draw;
pub(super) use list::LockTracker;
pub(super) use state::TopState;

use super::locks::LockFinder;
use super::ls;
use super::poller::Poller;
use crate::args::TopArgs;
use crate::exit::{Failure, of_signal};
use crate::report::pause::Pause;
use crate::server::{connect, is_pause_skipped, summaries};
use crate::text;
use list::LockList;
use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{self, Event, KeyEventKind};
use redismutex::Inspection;
use redismutex::blocking::RedisMutex;
use shutdown::ShutdownWatcher;
use std::io::{self, IsTerminal as _};
use std::os::unix::ffi::OsStrExt as _;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

/// The longest delay before a key press or a new sample is noticed.
const EVENT_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How often the age of stale data is redrawn.
const AGE_REDRAW_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest refresh interval on a dumb terminal.
const TEXT_INTERVAL: Duration = Duration::from_secs(2);

/// One poll of all locks.
struct Sample {
    list: Result<LockList, String>,
    pause: Option<Pause>,
    obstacle: Option<String>,
    is_paced: bool,
}

/// Polls the lock in the detail view. It has its own thread, so that it never waits for a scan.
struct DetailPoller {
    selected: Sender<Option<Vec<u8>>>,
    poller: Poller<Option<(Vec<u8>, Inspection)>>,
}

impl DetailPoller {
    fn start(mutex: RedisMutex, delay: Duration) -> Result<Self, Failure> {
        type Selection = (Option<Vec<u8>>, Receiver<Option<Vec<u8>>>);
        let (selected, changes) = channel();
        let poll = move |(key, _): &mut Selection| {
            let key = key.clone()?;
            mutex.inspect(&key).ok().map(|seen| (key, seen))
        };
        let idle = |(key, changes): &mut Selection, interval| {
            if let Ok(changed) = changes.recv_timeout(interval) {
                *key = changes.try_iter().last().unwrap_or(changed);
            }
        };
        Ok(Self { selected, poller: Poller::with_idle((None, changes), delay, poll, idle)? })
    }
}

pub(crate) fn run(args: &TopArgs) -> Result<u8, Failure> {
    if !io::stdout().is_terminal() || !io::stdin().is_terminal() {
        return Err(Failure::usage("top needs a terminal: `redismutex ls --watch` does not"));
    }
    let mutex = connect(&args.server)?;
    let pattern = args.pattern.as_ref().map(|pattern| pattern.as_bytes().to_vec());
    let finder = LockFinder::new(mutex, pattern).judging(summaries(&args.server)?);
    if text::is_dumb() {
        return ls::watch_as_text(finder, args.delay.max(TEXT_INTERVAL));
    }
    let mut state = TopState::new(finder.mutex.address().to_owned());
    state.is_pause_skipped = is_pause_skipped(&args.server);
    let details = DetailPoller::start(finder.mutex.clone(), args.delay)?;
    let poller = Poller::with_idle(finder, args.delay, sampler(), LockFinder::idle)?;
    let shutdown = ShutdownWatcher::watch()?;
    // `try_init` also installs a panic hook that restores the terminal.
    let mut terminal = ratatui::try_init()?;
    let shown = show(&mut terminal, state, &poller, &details, &shutdown);
    ratatui::restore();
    if let Some(signal) = shutdown.signal() {
        return Ok(of_signal(signal));
    }
    shown?;
    Ok(0)
}

fn sampler() -> impl FnMut(&mut LockFinder) -> Sample + Send + 'static {
    let mut tracker = LockTracker::default();
    move |finder| {
        let seen = finder.locks().map_err(|failure| match failure.code {
            crate::exit::UNAVAILABLE => format!("no answer: {}", failure.message),
            _ => failure.message,
        });
        Sample {
            pause: seen.as_ref().ok().and_then(|seen| seen.pause),
            obstacle: seen.as_ref().ok().and_then(|seen| seen.obstacle.clone()),
            is_paced: seen.as_ref().is_ok_and(|seen| seen.is_paced),
            list: seen.map(|seen| tracker.list(seen.locks, Instant::now())),
        }
    }
}

fn show(
    terminal: &mut DefaultTerminal,
    mut state: TopState,
    poller: &Poller<Sample>,
    details: &DetailPoller,
    shutdown: &ShutdownWatcher,
) -> io::Result<()> {
    let mut drawn = None::<Instant>;
    // A signal ends the loop, so that the terminal is restored.
    while !state.should_quit && shutdown.signal().is_none() {
        while let Some(sample) = poller.next_within(Duration::ZERO) {
            state.pause = sample.pause;
            state.obstacle = sample.obstacle;
            state.is_paced = sample.is_paced;
            state.update(sample.list, Instant::now());
            drawn = None;
        }
        if let Some((key, seen)) = details.poller.next_within(Duration::ZERO).flatten() {
            state.update_detail(&key, seen);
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
        let had_detail = state.detail.is_some();
        match event::read()? {
            Event::Key(key) if key.kind != KeyEventKind::Release => state.key(key),
            _ => {}
        }
        if had_detail != state.detail.is_some() {
            let _ = details.selected.send(state.detail.as_ref().map(|detail| detail.key.clone()));
        }
        // Both a key press and a resize need a redraw.
        drawn = None;
    }
    Ok(())
}
