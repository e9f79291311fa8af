//! `redismutex __pictures DIR`: renders docs/images with the code that draws the screen.
//!
//! The example data is fixed, so an image changes only when the program does.

mod svg;

use super::locks::LockRow;
use super::top::{LockTracker, TopState, draw};
use crate::args::PicturesArgs;
use crate::exit::{Failure, OTHER};
use crate::report::holders::HolderView;
use crate::report::wait_status::WaitStatus;
use ratatui::Terminal;
use ratatui::backend::TestBackend;
use ratatui::buffer::{Buffer, Cell};
use ratatui::style::{Color, Modifier, Style};
use std::time::{Duration, Instant, SystemTime};

const WIDTH: u16 = 112;
/// Wide enough for every column of `top`.
const TOP_WIDTH: u16 = 120;

pub(crate) fn run(args: &PicturesArgs) -> Result<u8, Failure> {
    for (name, title, buffer) in
        [("top.svg", "redismutex top", top()), ("wait.svg", "a deployment waits its turn", wait())]
    {
        let file = args.dir.join(name);
        std::fs::write(&file, svg::of(&lines(&buffer), title))
            .map_err(|error| Failure::new(OTHER, format!("{}: {error}", file.display())))?;
    }
    Ok(0)
}

fn lines(buffer: &Buffer) -> Vec<Vec<svg::Span>> {
    let span = |cells: &[Cell]| svg::Span {
        text: cells.iter().map(Cell::symbol).collect(),
        color: hex(cells[0].fg),
        background: hex(cells[0].bg),
        is_bold: cells[0].modifier.contains(Modifier::BOLD),
    };
    let rows = buffer.content.chunks(buffer.area.width.into());
    rows.map(|row| row.chunk_by(|a, b| a.style() == b.style()).map(span).collect()).collect()
}

fn hex(color: Color) -> Option<&'static str> {
    Some(match color {
        Color::Black => "#16181d",
        Color::Red => "#e06c75",
        Color::Green => "#98c379",
        Color::Yellow => "#e5c07b",
        Color::Cyan => "#56b6c2",
        Color::Gray => "#abb2bf",
        Color::DarkGray => "#7f8796",
        _ => return None,
    })
}

/// Key, holder, remaining and full lease in seconds, waiters, hand-offs in the last ten seconds.
const EXAMPLE_LOCKS: [(&str, &str, f64, f64, u64, u64); 8] = [
    ("cron/backup", "db-1:811 pg_dump", 24.6, 30.0, 0, 0),
    ("cron/mail-digest", "web-2:20144 digest", 21.2, 30.0, 1, 0),
    ("deploy/production", "ci-runner-4:5127 deploy.sh", 26.3, 30.0, 3, 1),
    ("deploy/staging", "ci-runner-1:99310 deploy.sh", 11.8, 30.0, 1, 2),
    ("import/customer-118", "worker-7:402 import", 28.9, 30.0, 0, 4),
    ("import/customer-204", "worker-3:398 import", 4.1, 30.0, 2, 0),
    ("migrations", "web-1:31002 alembic", 28.0, 30.0, 4, 0),
    ("stock/SKU-4711", "shop-2:7 order-api", 6.6, 7.0, 12, 87),
];

fn top() -> Buffer {
    let mut state = TopState::new("redis://locks.internal:6379/0".into());
    let mut tracker = LockTracker::default();
    let begin = Instant::now();
    // Enough samples to see every hand-off of the busiest lock.
    let samples = 2 * (EXAMPLE_LOCKS.iter().map(|lock| lock.5).max().unwrap_or_default() + 1);
    for sample in 0..=samples {
        let left = samples - sample;
        let rows = EXAMPLE_LOCKS.iter().map(|lock| row(lock, left)).collect();
        let at = begin + Duration::from_secs(10).mul_f64(sample as f64 / samples as f64);
        state.update(Ok(tracker.list(rows, at)), at);
    }
    let backend = TestBackend::new(TOP_WIDTH, EXAMPLE_LOCKS.len() as u16 + 5);
    let Ok(mut terminal) = Terminal::new(backend);
    let Ok(_) = terminal.draw(|frame| draw(frame, &mut state));
    terminal.backend().buffer().clone()
}

/// The row of `lock` when `samples` more samples are to come. The last sample has no hand-off.
fn row(lock: &(&str, &str, f64, f64, u64, u64), samples: u64) -> LockRow {
    let (key, label, left, full, waiting, hand_offs) = *lock;
    let age = Duration::from_secs_f64(full - left);
    LockRow {
        key: key.into(),
        holder: HolderView {
            label: Some(label.into()),
            age: Some(age),
            // Earlier samples have a full lease, which sets the scale of the bar.
            remaining: Some(Duration::from_secs_f64(if samples == 0 { left } else { full })),
            fence: Some(
                1_790_000_000_000_000 + 7_919_000 * (waiting + key.len() as u64)
                    - samples.saturating_sub(1).min(hand_offs),
            ),
            share: None,
        },
        shares: None,
        waiting,
        longest_wait: None,
        server_time: SystemTime::UNIX_EPOCH,
    }
}

fn wait() -> Buffer {
    let line = WaitStatus::example().text(WIDTH.into());
    let mut buffer = Buffer::empty(ratatui::layout::Rect::new(0, 0, WIDTH, 2));
    let call = "redismutex run deploy/production -- ./deploy.sh";
    buffer.set_string(0, 0, "$ ", Style::new().fg(Color::Green));
    buffer.set_string(2, 0, call, Style::new());
    buffer.set_string(0, 1, line, Style::new());
    buffer
}
