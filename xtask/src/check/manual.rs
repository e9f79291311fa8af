//! Keeps the manual short, and the product's pointers into it alive.

use std::fs;
use std::path::Path;

use crate::run::{self, Result, root};
use crate::site::anchors;

/// The most words that the handwritten user pages may have together, as `wc -w` counts them.
const MOST_WORDS: usize = 60_000;

/// The pages that are written from the docstrings and from `--help`.
const GENERATED: &[&str] = &[
    "docs/reference/cli.md",
    "docs/reference/python-api.md",
    "docs/reference/python-api-asyncio.md",
    "docs/reference/python-api-integrations.md",
];

/// Fails if the handwritten user pages among `files` are too long.
pub(super) fn check_length(files: &[impl AsRef<Path>]) -> Result {
    let mut words = 0;
    for file in files.iter().map(AsRef::as_ref).filter(|file| is_handwritten_user_page(file)) {
        words += run::read_text(&root().join(file))?.split_whitespace().count();
    }
    println!("  the manual has {words} words, of at most {MOST_WORDS}");
    if words > MOST_WORDS {
        return Err(format!(
            "the manual is {} words too long: cut a topic, or move a rare condition to its \
             docstring, its help or docs/internals",
            words - MOST_WORDS
        ));
    }
    Ok(())
}

fn is_handwritten_user_page(file: &Path) -> bool {
    file.starts_with("docs")
        && file.extension() == Some("md".as_ref())
        && !file.starts_with("docs/internals")
        && !GENERATED.iter().any(|page| file == Path::new(page))
}

/// The lines of `text` that name a page or a heading of the manual that does not exist. Links
/// between documents have a check of their own, but a package's README names paths as text.
pub(super) fn dead_paths<'a>(file: &Path, text: &'a str) -> Vec<(usize, &'a str)> {
    if !is_shipped_source(file) {
        return Vec::new();
    }
    let lines = text.lines().zip(1..);
    let paths = lines.flat_map(|(line, at)| paths_in(line).map(move |path| (at, path)));
    paths.filter(|(_, path)| !exists(path)).collect()
}

/// Whether users can meet the text of `file` in a message, a help text, a docstring or a README.
fn is_shipped_source(file: &Path) -> bool {
    let name = file.to_string_lossy();
    let is_in = |folder| name.starts_with(folder);
    is_in("crates/redismutex") || is_in("deploy/") || is_in("python/") && !is_in("python/tests/")
}

fn paths_in(line: &str) -> impl Iterator<Item = &str> {
    let is_in_path = |c: char| c.is_ascii_alphanumeric() || "/-_.#".contains(c);
    let paths = line.match_indices("docs/").filter_map(move |(start, _)| {
        let path = line[start..].split(|c| !is_in_path(c)).next()?;
        Some(path.trim_end_matches('.'))
    });
    paths.filter(|path| path.contains(".md"))
}

fn exists(path: &str) -> bool {
    let (page, anchor) = path.split_once('#').map_or((path, None), |(page, it)| (page, Some(it)));
    let Ok(text) = fs::read_to_string(root().join(page)) else { return false };
    anchor.is_none_or(|anchor| anchors(&text).iter().any(|known| known == anchor))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::{check_length, dead_paths, is_handwritten_user_page};

    #[test]
    fn missing_page_and_missing_heading_are_found() {
        let text =
            "See docs/README.md#examples.\n(docs/README.md#gone)\n`docs/gone.md`, or docs/\n";
        let dead = dead_paths(Path::new("python/python/redismutex/a.py"), text);
        assert_eq!(dead, [(2, "docs/README.md#gone"), (3, "docs/gone.md")]);
    }

    #[test]
    fn only_handwritten_user_pages_count() {
        let counts = |file: &str| is_handwritten_user_page(Path::new(file));
        assert!(counts("docs/README.md") && counts("docs/reference/cli-json.md"));
        for file in ["README.md", "docs/internals/a.md", "docs/reference/cli.md", "docs/a.svg"] {
            assert!(!counts(file), "{file}");
        }
    }

    #[test]
    fn too_many_words_fail_the_check() {
        assert!(check_length(&["docs/README.md"]).is_ok());
        assert!(check_length(&["docs/README.md"; 1000]).is_err_and(|it| it.contains("too long")));
    }
}
