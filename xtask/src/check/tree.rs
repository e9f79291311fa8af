//! Rules for the text of every file: forbidden strings, line width and file length.

use std::fs;
use std::path::{Path, PathBuf};

/// Generated or third-party directories.
const SKIPPED: &[&str] = &["target", ".git", "node_modules", "__pycache__", ".venv", "venv"];

/// Paths that exist only on a developer's machine. `concat!` hides them from this check.
const MACHINE_PATHS: &[&str] = &[concat!("/", "work", "/"), concat!("/", "root", "/")];

/// URLs that look like the project's but are not. `concat!` hides them from this check.
const UNOWNED_URLS: &[&str] =
    &[concat!("github.com/", "redismutex"), concat!("redismutex", ".github.io")];

/// `cargo xtask check` suggests splitting a source file that has more lines than this.
const LONG: usize = 400;

/// The line width of comments and Markdown. Code is left to rustfmt and ruff.
const PROSE_WIDTH: usize = 100;

/// Every file below `root`, as relative paths.
pub(crate) fn files(root: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    collect(root, &mut found);
    found.sort();
    found.iter().filter_map(|file| file.strip_prefix(root).ok().map(Path::to_path_buf)).collect()
}

fn collect(dir: &Path, found: &mut Vec<PathBuf>) {
    let Ok(entries) = fs::read_dir(dir) else {
        return;
    };
    for entry in entries.flatten() {
        let name = entry.file_name();
        let kind = entry.file_type();
        let skipped =
            SKIPPED.iter().any(|skip| name == *skip) || name.to_string_lossy().ends_with("_cache");
        match kind {
            Ok(kind) if kind.is_dir() && !skipped => collect(&entry.path(), found),
            // Skip a file named `.git`: in a worktree it contains a local path.
            Ok(kind) if kind.is_file() && name != ".git" => found.push(entry.path()),
            _ => {}
        }
    }
}

pub(crate) fn machine_paths(text: &str) -> Vec<(usize, &'static str)> {
    let lines = text.lines().zip(1..);
    lines
        .filter_map(|(line, at)| Some((at, *MACHINE_PATHS.iter().find(|path| names(line, path))?)))
        .collect()
}

pub(crate) fn unowned_urls(text: &str) -> Vec<(usize, &'static str)> {
    let find = |line: &str| UNOWNED_URLS.iter().copied().find(|url| line.contains(url));
    text.to_lowercase().lines().zip(1..).filter_map(|(line, at)| Some((at, find(line)?))).collect()
}

/// Whether the line contains `path`, other than inside a longer path or URL.
fn names(line: &str, path: &str) -> bool {
    line.match_indices(path).any(|(at, _)| {
        let before = line[..at].chars().next_back();
        before.is_none_or(|c| !(c.is_alphanumeric() || "._-~/$})>*".contains(c)))
    })
}

/// The lines of comments and Markdown that are too wide. Examples, tables and links are exempt.
pub(crate) fn too_wide(file: &Path, text: &str) -> Vec<usize> {
    let mark = match file.extension().and_then(|end| end.to_str()) {
        Some("rs") => "//",
        // The scripts in `compat/` are frozen copies of a release.
        Some("lua") if !file.starts_with("compat") => "--",
        Some("py" | "pyi") => "#",
        Some("md") => "",
        _ => return Vec::new(),
    };
    let mut wide = Vec::new();
    let mut is_example = false;
    for (line, at) in text.lines().zip(1..) {
        let Some(prose) = line.trim_start().strip_prefix(mark) else {
            continue;
        };
        let prose = prose.trim_start_matches(['/', '!', ' ']);
        is_example ^= prose.starts_with("```");
        if line.chars().count() > PROSE_WIDTH && !is_example && !prose.starts_with(['|', '[']) {
            wide.push(at);
        }
    }
    wide
}

/// The line count of a source file that is too long. The frozen copies in `compat/` are exempt.
pub(crate) fn too_long(file: &Path, text: &str) -> Option<usize> {
    let source = file.extension().is_some_and(|end| end == "rs" || end == "py");
    let lines = text.lines().count();
    (source && lines > LONG && !file.starts_with("compat")).then_some(lines)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::{
        LONG, MACHINE_PATHS, UNOWNED_URLS, machine_paths, too_long, too_wide, unowned_urls,
    };

    #[test]
    fn machine_paths_are_found_and_look_alikes_are_not() {
        let [work, root] = [MACHINE_PATHS[0], MACHINE_PATHS[1]];
        let text =
            format!("fine\nsee {work}notes\n\"{root}.cargo\"\nhttps://host{work}x ./target{work}y");
        assert_eq!(machine_paths(&text), [(2, work), (3, root)]);
    }

    #[test]
    fn unowned_urls_are_found_in_any_case() {
        let [code, site] = [UNOWNED_URLS[0], UNOWNED_URLS[1]];
        let text = format!("github.com/redis/redis\nhttps://{code}/x\n{}", site.to_uppercase());
        assert_eq!(unowned_urls(&text), [(2, code), (3, site)]);
    }

    #[test]
    fn only_prose_can_be_too_wide() {
        let wide = "word ".repeat(21);
        let rust = format!("/// {wide}\nlet code = \"{wide}\";\n/// ```\n/// {wide}\n/// ```\n");
        assert_eq!(too_wide(Path::new("a.rs"), &rust), [1]);
        let markdown = format!("short\n{wide}\n| {wide} |\n```sh\n{wide}\n```\n");
        assert_eq!(too_wide(Path::new("a.md"), &markdown), [2]);
        assert_eq!(too_wide(Path::new("a.lock"), &markdown), []);
    }

    #[test]
    fn only_source_can_be_too_long() {
        let text = "line\n".repeat(LONG + 1);
        assert_eq!(too_long(Path::new("a.rs"), &text), Some(LONG + 1));
        assert_eq!(too_long(Path::new("compat/a.rs"), &text), None);
        assert_eq!(too_long(Path::new("a.lock"), &text), None);
        assert_eq!(too_long(Path::new("a.py"), "short"), None);
    }
}
