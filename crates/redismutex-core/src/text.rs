//! The conventions of messages: escaped control characters, rounded durations, and one hint last.

use std::time::Duration;

/// Separates the facts of a message from its advice, which may be wrong.
pub const HINT: &str = "; hint: ";

/// Whether `character` starts an escape sequence, breaks a line, reorders text or hides in it.
pub fn is_terminal_control(character: char) -> bool {
    character.is_control()
        || matches!(
            character,
            '\u{ad}' | '\u{61c}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{feff}'
                | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}'
                | '\u{fff9}'..='\u{fffb}' | '\u{e0000}'..='\u{e007f}'
        )
}

/// `text` with [such characters](is_terminal_control) escaped. A result longer than `max_bytes` is
/// cut there and ends in `…`.
pub fn printable(text: &str, max_bytes: usize) -> String {
    let mut shown = String::with_capacity(text.len().min(max_bytes));
    for character in text.chars() {
        let before = shown.len();
        if is_terminal_control(character) {
            shown.extend(character.escape_default());
        } else {
            shown.push(character);
        }
        if shown.len() > max_bytes {
            shown.truncate(before);
            shown.push('…');
            break;
        }
    }
    shown
}

/// The facts of `message`, and its hint.
pub fn split_hint(message: &str) -> (&str, Option<&str>) {
    message.split_once(HINT).map_or((message, None), |(facts, hint)| (facts, Some(hint)))
}

/// `message` with `advice` as its hint, or at the end of the hint that it has.
pub fn with_hint(message: &str, advice: &str) -> String {
    let separator = if message.contains(HINT) { "; " } else { HINT };
    format!("{message}{separator}{advice}")
}

/// The facts of all `messages`, and then one hint that has each piece of their advice once.
pub fn joined<'a>(messages: impl IntoIterator<Item = &'a str>) -> String {
    let mut facts = Vec::new();
    let mut advice = Vec::new();
    for (fact, hint) in messages.into_iter().map(split_hint) {
        facts.push(fact);
        for piece in hint.into_iter().flat_map(|hint| hint.split("; ")) {
            if !advice.contains(&piece) {
                advice.push(piece);
            }
        }
    }
    advice.into_iter().fold(facts.join("; "), |message, piece| with_hint(&message, piece))
}

/// `time` as `200ms`, `1.5s`, `29s`, `5m 03s` or `2h 05m`. Only zero is shown as zero.
pub fn rounded(time: Duration) -> String {
    let count = |unit_ms: u128| (time.as_micros() + unit_ms * 500) / (unit_ms * 1000);
    let [millis, tenths, seconds, minutes] = [1, 100, 1000, 60_000].map(count);
    match seconds {
        _ if time.is_zero() => "0s".to_owned(),
        _ if millis < 1000 => format!("{}ms", millis.max(1)),
        _ if tenths < 100 && tenths % 10 != 0 => format!("{}.{}s", tenths / 10, tenths % 10),
        ..120 => format!("{seconds}s"),
        120..3600 => format!("{}m {:02}s", seconds / 60, seconds % 60),
        _ => format!("{}h {:02}m", minutes / 60, minutes % 60),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_rounded() {
        for (micros, text) in [
            (0, "0s"),
            (1, "1ms"),
            (200_400, "200ms"),
            (999_600, "1s"),
            (1_460_000, "1.5s"),
            (9_960_000, "10s"),
            (28_600_000, "29s"),
            (303_000_000, "5m 03s"),
            (3_599_700_000, "1h 00m"),
        ] {
            assert_eq!(rounded(Duration::from_micros(micros)), text);
        }
    }

    #[test]
    fn joined_messages_have_one_hint_at_the_end() {
        assert_eq!(joined(["a; hint: x", "b; hint: x; y", "c"]), "a; b; c; hint: x; y");
        assert_eq!(joined(["a", "b"]), "a; b");
    }
}
