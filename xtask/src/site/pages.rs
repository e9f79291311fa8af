//! Maps documents to pages of the site, and rewrites their links.

use std::collections::BTreeMap;
use std::path::Path;

use super::links::{anchors, for_readers, map_links, unlink_empty};
use crate::check::tree;
use crate::run::{self, Result, read};

const INDEX: &str = "docs/README.md";

/// The documents whose path in the site does not follow from their path in the repository.
const RENAMED: &[(&str, &str)] = &[
    ("README.md", "index.md"),
    ("crates/redismutex/README.md", "rust.md"),
    ("crates/redismutex-tower/README.md", "tower.md"),
    (INDEX, "contents.md"),
    ("compat/README.md", "compat.md"),
    ("python/README.md", "python.md"),
    ("CHANGELOG.md", "changelog.md"),
    ("CONTRIBUTING.md", "contributing.md"),
    ("SECURITY.md", "security.md"),
    ("LICENSE-APACHE", "LICENSE-APACHE.txt"),
    ("LICENSE-MIT", "LICENSE-MIT.txt"),
];

/// The place of rustdoc's pages in the site.
pub(super) const RUSTDOC: &str = "rustdoc/";

/// Added below the title of `rust-api.md`. In the repository these links would be dead.
const TO_RUSTDOC: &str = "\n\nThis site includes the full reference of \
    [`redismutex`](../rustdoc/redismutex/index.html), \
    [`redismutex_tower`](../rustdoc/redismutex_tower/index.html), \
    [`redismutex_macros`](../rustdoc/redismutex_macros/index.html) and \
    [`redismutex_core`](../rustdoc/redismutex_core/index.html).\n\n";

pub(super) struct Page {
    /// The path in the site.
    pub(super) place: String,
    pub(super) content: Vec<u8>,
}

/// All pages and their images, with rewritten links. The error lists every link that is dead in
/// the repository, also in documents that are not part of the site.
pub(super) fn all(root: &Path) -> Result<Vec<Page>> {
    let files: Vec<String> =
        tree::files(root).iter().map(|file| file.to_string_lossy().into_owned()).collect();
    let mut documents = BTreeMap::new();
    let mut pages = Vec::new();
    for file in &files {
        if file.ends_with(".md") {
            documents.insert(file.clone(), run::read_text(&root.join(file))?);
        } else if let Some(place) = place(file) {
            pages.push(Page { place, content: read(&root.join(file))? });
        }
    }
    let mut dead = Vec::new();
    for (file, text) in &documents {
        let mut text = map_links(text, |target| {
            rewrite_link(file, target, &files, &documents).unwrap_or_else(|why| {
                dead.push(format!("{file}: {target}: {why}"));
                target.to_owned()
            })
        });
        let Some(place) = place(file) else { continue };
        if place == "reference/rust-api.md" {
            text = text.replacen("\n\n", TO_RUSTDOC, 1);
        }
        pages.push(Page { place, content: for_readers(&unlink_empty(&text)).into_bytes() });
    }
    dead.extend(missing_in_menu(root, &pages)?);
    dead.extend(missing_in_index(&files, &documents[INDEX]));
    if dead.is_empty() { Ok(pages) } else { Err(format!("dead links:\n{}", dead.join("\n"))) }
}

/// Lists pages without a menu entry, and entries without a page. Pages in `decisions/` need no
/// entry.
fn missing_in_menu(root: &Path, pages: &[Page]) -> Result<Vec<String>> {
    let settings = run::read_text(&root.join("docs/zensical.toml"))?;
    let places: Vec<&str> = pages.iter().map(|page| page.place.as_str()).collect();
    let menu: Vec<&str> = settings.split('"').filter(|word| word.ends_with(".md")).collect();
    let gone = menu.iter().filter(|place| !places.contains(place));
    let unlisted = places.iter().filter(|place| {
        place.ends_with(".md") && !place.starts_with("project/decisions/") && !menu.contains(place)
    });
    let gone = gone.map(|place| format!("docs/zensical.toml: {place}: there is no such page"));
    let unlisted = unlisted.map(|place| format!("docs/zensical.toml: {place} is not in `nav`"));
    Ok(gone.chain(unlisted).collect())
}

/// Lists the pages of the manual and the published examples to which `index` has no link.
fn missing_in_index(files: &[String], index: &str) -> Vec<String> {
    let belongs = |file: &&String| match file.split('/').collect::<Vec<_>>()[..] {
        ["docs", _, page] => page.ends_with(".md"),
        ["crates", name, "examples", _] => name.starts_with("redismutex"),
        ["python", "examples", _] => true,
        _ => false,
    };
    let is_missing = |file: &&String| !index.contains(file.trim_start_matches("docs/"));
    let missing = files.iter().filter(belongs).filter(is_missing);
    missing.map(|file| format!("{INDEX}: {file} is not listed")).collect()
}

/// The path in the site, if the file belongs there.
fn place(file: &str) -> Option<String> {
    let renamed = RENAMED.iter().find(|(from, _)| *from == file).map(|(_, to)| *to);
    let inside = file.strip_prefix("docs/").filter(|file| *file != "zensical.toml");
    let deployed = Some(file).filter(|file| file.starts_with("deploy/"));
    renamed.or(inside).or(deployed).map(str::to_owned)
}

/// Rewrites the link `target` of `file` so that it works on the site. The result points to a page
/// of the site if there is one, else into the repository. It is empty while that has no URL.
fn rewrite_link(
    file: &str,
    target: &str,
    files: &[String],
    documents: &BTreeMap<String, String>,
) -> Result<String> {
    let Some((path, anchor)) = in_repository(file, target) else {
        return Ok(target.to_owned());
    };
    if let (Some(text), Some(anchor)) = (documents.get(&path), anchor)
        && !anchors(text).iter().any(|known| known == anchor)
    {
        return Err("there is no such heading".to_owned());
    }
    let is_file = files.contains(&path);
    let is_folder = || files.iter().any(|file| file.starts_with(&format!("{path}/")));
    match place(&path) {
        Some(place) if is_file => {
            let up = "../".repeat(self::place(file).unwrap_or_default().matches('/').count());
            let anchor = anchor.map(|anchor| format!("#{anchor}")).unwrap_or_default();
            Ok(format!("{up}{place}{anchor}"))
        }
        _ if is_file || is_folder() => {
            Ok(run::repository().map(|url| format!("{url}/blob/main/{path}")).unwrap_or_default())
        }
        _ => Err("there is no such file".to_owned()),
    }
}

/// A link's path from the repository's root, and its anchor. `None` for an external link.
fn in_repository<'a>(file: &str, target: &'a str) -> Option<(String, Option<&'a str>)> {
    if target.contains("://") || target.starts_with("mailto:") {
        return None;
    }
    let (path, anchor) = match target.split_once('#') {
        Some((path, anchor)) => (path, Some(anchor)),
        None => (target, None),
    };
    let mut parts: Vec<&str> = file.split('/').collect();
    if !path.is_empty() {
        parts.pop();
    }
    for part in path.split('/').filter(|part| !part.is_empty() && *part != ".") {
        match part {
            ".." => drop(parts.pop()),
            _ => parts.push(part),
        }
    }
    Some((parts.join("/"), anchor))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::rewrite_link;

    fn led(file: &str, target: &str) -> Result<String, String> {
        let files = ["README.md", "docs/cli.md", "docs/decisions/a.md", "crates/core/src/lib.rs"];
        let documents = BTreeMap::from([("docs/cli.md".to_owned(), "# The `run`\n".to_owned())]);
        rewrite_link(file, target, &files.map(str::to_owned), &documents)
    }

    #[test]
    fn links_lead_to_pages_or_into_the_repository() {
        assert_eq!(led("README.md", "docs/cli.md#the-run").unwrap(), "cli.md#the-run");
        assert_eq!(led("docs/decisions/a.md", "../cli.md").unwrap(), "../cli.md");
        assert_eq!(led("docs/cli.md", "../README.md").unwrap(), "index.md");
        assert_eq!(led("docs/cli.md", "#the-run").unwrap(), "cli.md#the-run");
        assert_eq!(led("docs/cli.md", "https://redis.io/x").unwrap(), "https://redis.io/x");
        let code = led("docs/cli.md", "../crates/core").unwrap();
        match crate::run::repository() {
            Some(url) => assert_eq!(code, format!("{url}/blob/main/crates/core")),
            None => assert_eq!(code, ""),
        }
    }

    #[test]
    fn dead_links_and_anchors_are_errors() {
        led("docs/cli.md", "gone.md").unwrap_err();
        led("docs/cli.md", "rustdoc/redismutex/index.html").unwrap_err();
        led("README.md", "docs/cli.md#gone").unwrap_err();
    }
}
