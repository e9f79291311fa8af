//! No key, label or reply can control a terminal, or take more room than it is given.

use super::*;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;

/// The C0 and C1 controls, Unicode's line separators, and its controls of direction. This does not
/// use `is_terminal_control`, which is under test.
fn controls_a_terminal(character: char) -> bool {
    matches!(
        u32::from(character),
        0..=0x1f | 0x7f..=0x9f | 0x61c | 0x200e | 0x200f | 0x2028..=0x202e | 0x2066..=0x2069
    )
}

fn text() -> impl Strategy<Value = String> {
    // The width of an emoji depends on the character after it.
    let pieces =
        ["\x1b[2J", "\\", "\"", " ", "鍵", "\u{301}", "\u{61c}", "❤\u{fe0f}", "👩\u{200d}🔬"];
    let character = prop_oneof![
        select(('\0'..='\u{ff}').collect::<Vec<_>>()),
        select(('\0'..='\u{206f}').filter(|it| controls_a_terminal(*it)).collect::<Vec<_>>()),
        any::<char>(),
    ];
    let piece = prop_oneof![
        character.prop_map(String::from),
        (select(pieces.to_vec()), 1..40_usize).prop_map(|(piece, count)| piece.repeat(count)),
    ];
    vec(piece, 0..8).prop_map(|pieces| pieces.concat())
}

fn key() -> impl Strategy<Value = Vec<u8>> {
    let piece = prop_oneof![3 => text().prop_map(String::into_bytes), 1 => vec(any::<u8>(), 0..4)];
    vec(piece, 1..3).prop_map(|pieces| pieces.concat())
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 1000,
        rng_seed: RngSeed::Fixed(6379),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn printable_text_is_harmless_and_within_its_bytes(text in text(), most in 0..200_usize) {
        let (whole, cut) = (escaped(&text), printable(&text, most));
        prop_assert!(!whole.contains(controls_a_terminal), "{whole:?}");
        prop_assert_eq!(&escaped(&whole), &whole, "harmless text must stay as it is");
        if whole.len() <= most {
            prop_assert_eq!(cut, whole);
        } else {
            let start = cut.strip_suffix('…');
            prop_assert!(start.is_some_and(|it| it.len() <= most && whole.starts_with(it)));
        }
    }

    #[test]
    fn cleaned_keys_and_labels_are_harmless_and_short(key in key()) {
        for shown in [clean_key(&key), clean(&String::from_utf8_lossy(&key))] {
            prop_assert!(!shown.contains(controls_a_terminal), "{shown:?}");
            prop_assert!(columns(&shown) <= LONGEST_SHOWN_COLUMNS, "{shown:?}");
        }
    }

    #[test]
    fn key_cannot_pass_for_the_escaped_form_of_another(key in key()) {
        let shown = clean_key(&key);
        if shown.as_bytes() != key && !shown.contains('…') {
            prop_assert_ne!(&clean_key(shown.as_bytes()), &shown);
        }
    }

    #[test]
    fn fitted_text_is_within_its_columns(text in text(), most in 0..60_usize) {
        let text = escaped(&text);
        for shown in [fit(&text, most), fit_start(&text, most)] {
            prop_assert!(columns(&shown) <= most, "{shown:?}");
        }
    }
}
