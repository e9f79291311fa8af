//! Maps documents to pages of the site, and rewrites their links.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::links::{anchors, for_readers, map_links, unlink_empty, with_language_tabs};
use crate::check::tree;
use crate::run::{self, Result, read};

const INDEX: &str = "docs/README.md";

/// The documents whose path in the site does not follow from their path in the repository.
const RENAMED: &[(&str, &str)] = &[
    ("README.md", "index.md"),
    ("crates/redismutex/README.md", "rust.md"),
    ("crates/redismutex/guide/model.md", "rust/model.md"),
    ("crates/redismutex/guide/recipes.md", "rust/recipes.md"),
    ("crates/redismutex/guide/rare-conditions.md", "rust/rare-conditions.md"),
    ("crates/redismutex/guide/switching.md", "switching/rust.md"),
    ("crates/redismutex-tower/README.md", "tower.md"),
    (INDEX, "contents.md"),
    ("compat/README.md", "internals/compat.md"),
    ("python/README.md", "python.md"),
    ("CHANGELOG.md", "changelog.md"),
    ("CONTRIBUTING.md", "contributing.md"),
    ("SECURITY.md", "security.md"),
    ("LICENSE-APACHE", "LICENSE-APACHE.txt"),
    ("LICENSE-MIT", "LICENSE-MIT.txt"),
];

/// The place of rustdoc's pages in the site.
pub(super) const RUSTDOC: &str = "rustdoc/";

/// The folders of the site whose pages are reached by links, and not by the menu.
const OUTSIDE_MENU: &[&str] = &["internals/", "examples/"];

const TUTORIAL: &str = "start/tutorial.md";

/// A page that only the site has, because in the repository its links would be dead.
const TO_RUSTDOC: &str = "# Rust API\n\nIf you have not taken a lock yet, begin with \
    [the Rust library](../rust.md).\n\nThis site includes the full reference of \
    [`redismutex`](../rustdoc/redismutex/index.html), \
    [`redismutex_tower`](../rustdoc/redismutex_tower/index.html), \
    [`redismutex_macros`](../rustdoc/redismutex_macros/index.html) and \
    [`redismutex_core`](../rustdoc/redismutex_core/index.html).\n";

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
    let mut pages =
        vec![Page { place: "reference/rust-api.md".to_owned(), content: TO_RUSTDOC.into() }];
    for file in &files {
        if file.ends_with(".md") {
            documents.insert(file.clone(), run::read_text(&root.join(file))?);
        } else if let Some(place) = place(file) {
            let content = match example(file) {
                Some(_) => listing(file, &run::read_text(&root.join(file))?).into_bytes(),
                None => read(&root.join(file))?,
            };
            pages.push(Page { place, content });
        }
    }
    let mut dead = Vec::new();
    let mut linked = BTreeSet::new();
    for (file, text) in &documents {
        let text = map_links(text, |target| {
            if let Some((path, _)) = in_repository(file, target).filter(|(path, _)| path != file) {
                linked.insert(path);
            }
            rewrite_link(file, target, &files, &documents).unwrap_or_else(|why| {
                dead.push(format!("{file}: {target}: {why}"));
                target.to_owned()
            })
        });
        let Some(place) = place(file) else { continue };
        let text = for_readers(&unlink_empty(&text));
        let text = if place == TUTORIAL { with_language_tabs(&text) } else { text };
        pages.push(Page { place, content: text.into_bytes() });
    }
    dead.extend(missing_in_menu(root, &pages)?);
    dead.extend(missing_in_index(&files, &documents[INDEX]));
    let pages_of_docs = documents.keys().filter(|file| file.starts_with("docs/") && *file != INDEX);
    let orphans = pages_of_docs.filter(|file| !linked.contains(*file));
    dead.extend(orphans.map(|file| format!("{file}: no other document links to it")));
    if dead.is_empty() { Ok(pages) } else { Err(format!("dead links:\n{}", dead.join("\n"))) }
}

/// Lists pages without a menu entry, and entries without a page.
fn missing_in_menu(root: &Path, pages: &[Page]) -> Result<Vec<String>> {
    let settings = run::read_text(&root.join("docs/zensical.toml"))?;
    let places: Vec<&str> = pages.iter().map(|page| page.place.as_str()).collect();
    let menu: Vec<&str> = settings.split('"').filter(|word| word.ends_with(".md")).collect();
    let gone = menu.iter().filter(|place| !places.contains(place));
    let unlisted = places.iter().filter(|place| {
        let is_outside = OUTSIDE_MENU.iter().any(|folder| place.starts_with(folder));
        place.ends_with(".md") && !is_outside && !menu.contains(place)
    });
    let gone = gone.map(|place| format!("docs/zensical.toml: {place}: there is no such page"));
    let unlisted = unlisted.map(|place| format!("docs/zensical.toml: {place} is not in `nav`"));
    Ok(gone.chain(unlisted).collect())
}

/// Lists the published examples to which `index` has no link.
fn missing_in_index(files: &[String], index: &str) -> Vec<String> {
    let missing = files.iter().filter(|file| example(file).is_some() && !index.contains(*file));
    missing.map(|file| format!("{INDEX}: {file} is not listed")).collect()
}

/// The name and the language of `file`, if it is a published example program.
fn example(file: &str) -> Option<(&str, &'static str)> {
    match file.split('/').collect::<Vec<_>>()[..] {
        ["crates", name, "examples", program] if name.starts_with("redismutex") => {
            Some((program.strip_suffix(".rs")?, "rust"))
        }
        ["python", "examples", program] => Some((program.strip_suffix(".py")?, "python")),
        _ => None,
    }
}

/// An example program as a page, because a browser would download its file instead of showing it.
fn listing(file: &str, source: &str) -> String {
    let name = file.rsplit('/').next().unwrap_or(file);
    let language = example(file).map_or("", |(_, language)| language);
    // Four backticks, because the program's comments may have blocks with three.
    format!(
        "# {name}\n\nThis is `{file}`, one of [the examples](../contents.md#examples).\n\n\
         ````{language}\n{source}````\n"
    )
}

/// The path in the site, if the file belongs there.
fn place(file: &str) -> Option<String> {
    let renamed = RENAMED.iter().find(|(from, _)| *from == file).map(|(_, to)| *to);
    let inside = file.strip_prefix("docs/").filter(|file| *file != "zensical.toml");
    let beside = Some(file).filter(|it| it.starts_with("deploy/"));
    let program = example(file).map(|(name, language)| format!("examples/{language}-{name}.md"));
    renamed.or(inside).or(beside).map(str::to_owned).or(program)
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
    fn links_to_examples_lead_to_their_listings() {
        let files = ["python/examples/leader.py".to_owned()];
        let target = "../../python/examples/leader.py";
        let led = rewrite_link("docs/guides/a.md", target, &files, &BTreeMap::new());
        assert_eq!(led.unwrap(), "../examples/python-leader.md");
    }

    #[test]
    fn dead_links_and_anchors_are_errors() {
        led("docs/cli.md", "gone.md").unwrap_err();
        led("docs/cli.md", "rustdoc/redismutex/index.html").unwrap_err();
        led("README.md", "docs/cli.md#gone").unwrap_err();
    }
}
