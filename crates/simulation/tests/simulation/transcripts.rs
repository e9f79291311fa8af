//! The transcripts in the manual are those that today's code writes.

use redismutex_simulation::play_transcripts;
use std::fs;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/internals/transcripts.md");
const BLOCK_START: &str = "```text\n";

#[test]
fn page_has_the_transcripts_of_today() {
    let recorded = fs::read_to_string(PAGE).unwrap();
    let mut parts = recorded.split(BLOCK_START);
    let mut page = parts.next().unwrap().to_owned();
    for outcome in play_transcripts() {
        assert_eq!(outcome.verdict, None, "{}", outcome.trace);
        let part = parts.next().expect("the page has a block for each scene");
        let block_end = part.find("```").expect("the block ends");
        page.extend([BLOCK_START, &outcome.trace, &part[block_end..]]);
    }
    assert_eq!(parts.next(), None, "the page has a block that no scene writes");
    if std::env::var_os("UPDATE").is_some() {
        return fs::write(PAGE, page).unwrap();
    }
    assert!(
        page == recorded,
        "The requests have changed. Run this test with UPDATE=1, and check the page's text.\n{page}"
    );
}
