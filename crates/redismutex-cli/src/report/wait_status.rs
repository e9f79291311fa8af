//! The line that tells who holds the lock while we wait, for how long, and when it is our turn.

use super::Report;
use crate::text;
use redismutex::blocking::RedisMutex;
use redismutex::{Error, Inspection};
use std::time::Duration;

/// How often the line is renewed.
const UPDATE_INTERVAL: Duration = Duration::from_secs(1);

/// What starts to keep the line up to date, until the report says that the wait is over. In a
/// thread of its own: what waits must not be held up by what is told.
pub(crate) fn starter(
    mutex: &RedisMutex,
    key: &[u8],
    token: Option<String>,
    report: &Report,
) -> impl FnOnce() + 'static {
    let (mutex, key, report) = (mutex.clone(), key.to_vec(), report.clone());
    let tell = move || {
        let name = text::clean(&String::from_utf8_lossy(&key));
        loop {
            let seen = mutex.inspect(&key);
            let line = WaitStatus::of(&name, token.as_deref(), &seen);
            let line = line.with(mutex.wait_trouble(&key).map(|cause| cause.to_string()));
            if !report.waiting(&line) {
                return;
            }
            std::thread::sleep(UPDATE_INTERVAL);
        }
    };
    // Without a thread there is no line; the wait goes on.
    || drop(std::thread::Builder::new().name("wait line".into()).spawn(tell))
}

/// What is told of a wait.
pub(crate) struct WaitStatus {
    /// The key.
    name: String,
    /// Our turn, after a comma.
    turn: String,
    /// Who has it and for how long, after a colon.
    state: String,
    /// The line without its times: a log gets a new line when this changes.
    pub(crate) without_times: String,
    pub(crate) holder: Option<String>,
    pub(crate) place: Option<usize>,
    pub(crate) waiting: u64,
    /// Why nobody gets it, or why nothing of that is known.
    pub(crate) error_text: Option<String>,
}

impl WaitStatus {
    pub(crate) fn of(name: &str, token: Option<&str>, seen: &Result<Inspection, Error>) -> Self {
        let seen = match seen {
            Ok(seen) => seen,
            Err(error) => return Self::unknown(name, error),
        };
        let place = token.and_then(|token| seen.waiters.iter().position(|it| it.value == token));
        let place = place.map(|ahead| ahead + 1);
        let held =
            seen.holder.as_ref().and_then(|it| seen.server_time.duration_since(it.since?).ok());
        // The server names the first of a long line only.
        let behind = token.map(|_| seen.waiters.len());
        let turn = turn(place, behind, seen.waiting);
        let mut line = Self::held(name, turn, held_by(seen), held);
        if let (None, Some(left)) = (&seen.holder, seen.settles) {
            (line.state, line.without_times) = (settling(left), "settling".to_owned());
            line.error_text = Some(line.state.clone());
        }
        Self { place, waiting: seen.waiting, ..line }
    }

    /// If nobody has the lock: why we do not get it either.
    fn with(self, refusal: Option<String>) -> Self {
        match refusal.filter(|_| self.holder.is_none() && self.error_text.is_none()) {
            Some(why) => Self {
                state: why.clone(),
                without_times: why.clone(),
                error_text: Some(why),
                ..self
            },
            None => self,
        }
    }

    /// The server does not tell, and why.
    pub(crate) fn unknown(name: &str, error: &Error) -> Self {
        let error_text = match error {
            Error::Unavailable { cause, .. } => cause.to_string(),
            error => format!("who has it is not told: {error}"),
        };
        let (name, state, without_times) =
            (name.to_owned(), error_text.clone(), error_text.clone());
        let (turn, error_text) = (String::new(), Some(error_text));
        Self { name, turn, state, without_times, holder: None, place: None, waiting: 0, error_text }
    }

    /// Held by `holder` for `held`.
    fn held(name: &str, turn: String, holder: Option<String>, held: Option<Duration>) -> Self {
        let held = held.map(|age| format!(" for {}", text::span(age))).unwrap_or_default();
        let state = match &holder {
            Some(who) => format!("held by {who}{held}"),
            None => "free just now".to_owned(),
        };
        let without_times = format!("{holder:?}");
        let name = name.to_owned();
        Self { name, turn, state, without_times, holder, place: None, waiting: 0, error_text: None }
    }

    /// The line of the documentation's picture.
    #[cfg(feature = "pictures")]
    pub(crate) fn example() -> Self {
        let holder = Some("ci-runner-4:5127 deploy.sh".to_owned());
        let held = Some(Duration::from_secs(102));
        Self::held("deploy/production", turn(Some(2), None, 3), holder, held)
    }

    /// In at most this number of columns. Our turn is what people wait for: the key and the holder
    /// give way.
    pub(crate) fn text(&self, columns: usize) -> String {
        let whole = |name: &str, state: &str| format!("waiting for {name}{}: {state}", self.turn);
        let line = whole(&self.name, &self.state);
        let over = line.chars().count().saturating_sub(columns);
        if over == 0 {
            return line;
        }
        let name =
            cut(&self.name, self.name.chars().count().saturating_sub(over).max(SHORTEST_NAME));
        let line = whole(&name, &self.state);
        cut(&line, columns)
    }
}

/// As much of a key as tells it from others.
const SHORTEST_NAME: usize = 16;

/// The first characters, and a sign that there were more.
fn cut(text: &str, most: usize) -> String {
    if text.chars().count() <= most {
        return text.to_owned();
    }
    text.chars().take(most.saturating_sub(1)).chain(['\u{2026}']).collect()
}

fn turn(place: Option<usize>, behind: Option<usize>, waiting: u64) -> String {
    match (place, behind, waiting) {
        (Some(1), _, 0 | 1) => ", we are next".to_owned(),
        (Some(place), _, of) => format!(", we are {} of {of} in line", text::ordinal(place)),
        (None, _, 0) => String::new(),
        (None, Some(first), of) if of > first as u64 => {
            format!(", we are behind the first {first} of {of} in line")
        }
        (None, _, of) => format!(", {of} in line"),
    }
}

/// Why a lock that nobody holds is granted to nobody.
pub(crate) fn settling(left: Duration) -> String {
    let left = text::span(left);
    format!("settling for {left} more: the server may have forgotten who holds its locks")
}

/// Who holds the lock, in a few words fit for a terminal.
pub(crate) fn held_by(seen: &Inspection) -> Option<String> {
    seen.holder.as_ref().map(text::holder_name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(name: &str, turn: &str, state: &str) -> WaitStatus {
        let [name, turn, state] = [name, turn, state].map(str::to_owned);
        WaitStatus {
            name,
            turn,
            state,
            without_times: String::new(),
            holder: None,
            place: None,
            waiting: 0,
            error_text: None,
        }
    }

    #[test]
    fn place_in_line_stays_when_the_terminal_is_narrow() {
        let key = "customers/4711/orders/2026/invoices/monthly-report";
        let turn = turn(Some(3), Some(12), 12);
        let line = line(key, &turn, "held by build-server-17.internal:31337 deploy.sh for 3m 05s");
        for columns in [60, 80, 100] {
            let text = line.text(columns);
            assert!(
                text.chars().count() <= columns && text.contains("we are 3rd of 12 in line"),
                "{text}"
            );
        }
        assert!(line.text(80).contains(": held by") && line.text(usize::MAX).ends_with("3m 05s"));
    }

    #[test]
    fn place_past_those_that_the_server_names_is_told() {
        assert_eq!(turn(None, Some(100), 250), ", we are behind the first 100 of 250 in line");
        assert_eq!(turn(None, None, 250), ", 250 in line");
    }
}
