//! Formats durations and ordinals, and sanitises untrusted text for a terminal.

pub(crate) use redismutex_core::text::is_terminal_control;
use redismutex_core::text::printable;
use std::io::IsTerminal;
use std::time::{Duration, SystemTime};
use unicode_width::{UnicodeWidthChar as _, UnicodeWidthStr as _};

/// The most columns that a key or a label gets on a terminal or in a log.
pub(crate) const LONGEST_SHOWN_COLUMNS: usize = 120;

/// Escapes and truncates untrusted text. Keys and labels may have any length and escape sequences.
pub(crate) fn clean(text: &str) -> String {
    fit(&escaped(text), LONGEST_SHOWN_COLUMNS)
}

/// Like [`clean`] for an argument that was refused, which may be a misplaced URL.
pub(crate) fn echo(word: &str) -> String {
    if may_hold_password(word) { "(hidden: it may hold a password)".into() } else { clean(word) }
}

/// Goes by looks, because a mistyped URL that does not parse still has its password.
pub(crate) fn may_hold_password(word: &str) -> bool {
    word.contains(':') && word.contains('@')
        || word.contains("://") && word.contains('?')
        || word.to_lowercase().contains("password=")
}

/// Whether `word` begins like the URL of a server, valid or not.
pub(crate) fn is_server_url(word: &str) -> bool {
    let scheme = word.split_once(':').filter(|(_, rest)| rest.starts_with("//"));
    let names = ["redis", "valkey", "sentinel", "unix"];
    scheme.is_some_and(|(scheme, _)| names.iter().any(|it| scheme.to_lowercase().contains(it)))
}

/// Whether `word` is probably a server's URL or its login.
pub(crate) fn is_about_server(word: &str) -> bool {
    is_server_url(word) || may_hold_password(word)
}

/// Like [`clean`] for a key, which may be any bytes. An ambiguous key is quoted, with escapes:
/// `"deploy\r"`, `"deploy "`.
pub(crate) fn clean_key(key: &[u8]) -> String {
    let is_unambiguous = |text: &&str| {
        !text.starts_with([' ', '"']) && !text.ends_with(' ') && !text.contains(is_invisible)
    };
    if let Some(text) = str::from_utf8(key).ok().filter(is_unambiguous) {
        return fit(text, LONGEST_SHOWN_COLUMNS);
    }
    quoted(key)
}

/// A key or a label as messages show it: in double quotes, escaped and truncated.
pub(crate) fn quoted(key: &[u8]) -> String {
    let mut text = String::new();
    for chunk in key.utf8_chunks() {
        for character in chunk.valid().chars() {
            if is_invisible(character) || matches!(character, '"' | '\\') {
                text.extend(character.escape_default());
            } else {
                text.push(character);
            }
        }
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    fit(&format!("\"{text}\""), LONGEST_SHOWN_COLUMNS)
}

/// Whether a terminal shows `character` as nothing, or as if it were a space.
fn is_invisible(character: char) -> bool {
    is_terminal_control(character)
        || (character.is_whitespace() && character != ' ')
        || matches!(character, '\u{180e}' | '\u{200c}' | '\u{200d}' | '\u{2800}' | '\u{3164}')
}

/// Escapes control characters, without truncating.
pub(crate) fn escaped(text: &str) -> String {
    printable(text, usize::MAX)
}

pub(crate) fn columns(text: &str) -> usize {
    text.width()
}

/// Truncates `text` to `most` columns by cutting the middle, because keys often differ at the end.
pub(crate) fn fit(text: &str, most: usize) -> String {
    // Zero-width characters take no column, so the number of characters is limited too.
    let is_short = text.len() <= most || text.chars().nth(2 * most).is_none();
    if is_short && columns(text) <= most {
        return text.to_owned();
    }
    let room = most.saturating_sub(1);
    let head = first(text.chars(), room.div_ceil(2));
    let tail = first(text.chars().rev(), room / 2);
    let ellipsis = if most == 0 { "" } else { "…" };
    head.into_iter().chain(ellipsis.chars()).chain(tail.into_iter().rev()).collect()
}

/// Like [`fit`], but cuts the end, because a label begins with host and PID.
pub(crate) fn fit_start(text: &str, most: usize) -> String {
    if columns(text) <= most {
        return text.to_owned();
    }
    let ellipsis = if most == 0 { "" } else { "…" };
    first(text.chars(), most.saturating_sub(1)).into_iter().chain(ellipsis.chars()).collect()
}

fn first(characters: impl Iterator<Item = char>, most: usize) -> Vec<char> {
    let mut taken = 0;
    let fits = |character: &char| {
        // A variation selector has no width of its own, but may widen the character before it.
        let is_selector = matches!(character, '\u{fe00}'..='\u{fe0f}');
        taken += character.width().unwrap_or_default() + usize::from(is_selector);
        taken <= most
    };
    characters.take(2 * most).take_while(fits).collect()
}

/// Formats a duration as `0.4s`, `12s`, `3m 05s`, `2h 10m` or `4d 3h`.
///
/// Scripts read these forms in the columns of `ls`, so they must not follow the core's `rounded`,
/// which writes `400ms`, `90s` and `99h 00m`.
pub(crate) fn span(span: Duration) -> String {
    let seconds = span.as_secs();
    let minutes = seconds / 60;
    let hours = seconds / 3600;
    let days = seconds / 86400;
    match seconds {
        0..10 => format!("{:.1}s", span.as_secs_f64()),
        10..60 => format!("{seconds}s"),
        60..3600 => format!("{minutes}m {:02}s", seconds % 60),
        3600..86400 => format!("{hours}h {:02}m", minutes % 60),
        _ => format!("{days}d {}h", hours % 24),
    }
}

/// Formats the rest of a lease, which is `None` for a key without expiry.
pub(crate) fn left(remaining: Option<Duration>) -> String {
    remaining.map_or_else(|| "forever".to_owned(), span)
}

/// The time between two readings of the server's clock, which may have been set back.
pub(crate) fn elapsed(since: SystemTime, now: SystemTime) -> Duration {
    now.duration_since(since).unwrap_or_default()
}

/// Formats [`elapsed`].
pub(crate) fn ago(since: SystemTime, now: SystemTime) -> String {
    span(elapsed(since, now))
}

/// Formats a time as `2026-12-25T03:00:00Z`.
pub(crate) fn time(time: SystemTime) -> String {
    jiff::Timestamp::try_from(time).map_or_else(|_| "never".to_owned(), |time| time.to_string())
}

/// `1st`, `2nd`, `3rd`, `11th`.
pub(crate) fn ordinal(number: usize) -> String {
    let ending = match (number % 10, number % 100) {
        (1, rest) if rest != 11 => "st",
        (2, rest) if rest != 12 => "nd",
        (3, rest) if rest != 13 => "rd",
        _ => "th",
    };
    format!("{number}{ending}")
}

/// Whether `stream` supports colours and a status line.
pub(crate) fn is_interactive(stream: &impl IsTerminal) -> bool {
    let no_color = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    stream.is_terminal() && !no_color && !is_dumb()
}

/// Whether the terminal lacks cursor control.
pub(crate) fn is_dumb() -> bool {
    std::env::var_os("TERM").is_none_or(|term| term == "dumb" || term.is_empty())
}

#[cfg(test)]
mod property_tests;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_are_written_in_two_units_at_most() {
        let written = |seconds| span(Duration::from_secs_f64(seconds));
        assert_eq!(written(0.42), "0.4s");
        assert_eq!(written(59.9), "59s");
        assert_eq!(written(185.0), "3m 05s");
        assert_eq!(written(7800.0), "2h 10m");
        assert_eq!(written(356_400.0), "4d 3h");
    }

    #[test]
    fn ordinals_end_as_spoken() {
        assert_eq!(
            [1, 2, 3, 4, 11, 12, 13, 21, 112].map(ordinal).join(" "),
            "1st 2nd 3rd 4th 11th 12th 13th 21st 112th"
        );
    }

    #[test]
    fn clean_escapes_what_steers_a_terminal() {
        assert_eq!(clean("a\x1b[2Jb\n"), r"a\u{1b}[2Jb\n");
        assert_eq!(clean("to\u{202e}txt.exe"), r"to\u{202e}txt.exe");
        assert_eq!(clean("größer 鍵 'a\\b'"), "größer 鍵 'a\\b'");
    }

    #[test]
    fn clean_cuts_text_of_any_length() {
        let ends = |text: &str| format!("begin{}end", text.repeat(70_000));
        for text in [ends("x"), ends("鍵"), ends("\u{301}"), ends("\x1b"), ends("\u{202e}")] {
            let shown = clean(&text);
            assert!(shown.starts_with("begin") && shown.ends_with("end") && shown.contains('…'));
            assert!(columns(&shown) <= LONGEST_SHOWN_COLUMNS && shown.len() < 2000, "{shown}");
        }
    }

    #[test]
    fn fit_keeps_to_any_width() {
        for text in ["", "a", "deploy/production", "鍵鍵鍵鍵", "e\u{301}e\u{301}"] {
            for most in 0..20 {
                let shown = fit(text, most);
                assert!(columns(&shown) <= most, "{shown} in {most}");
                assert!(most < columns(text) || shown == text, "{shown} in {most}");
            }
        }
        assert_eq!(fit("deploy/production", 9), "depl…tion");
    }

    #[test]
    fn keys_that_are_no_text_stay_apart() {
        assert_eq!(clean_key(b"a\xff\xc3\xbc\n"), r#""a\xffü\n""#);
        assert_ne!(clean_key(b"\xfe"), clean_key(b"\xff"));
    }
}
