//! Minimal Markdown processing: links, headings and code fences.

/// Maps each link's target through `to`. Code is unchanged.
pub(super) fn map_links(text: &str, mut to: impl FnMut(&str) -> String) -> String {
    let mut map = |line: &str| {
        if line.starts_with('[')
            && let Some((name, target)) = line.split_once("]: ")
        {
            return format!("{name}]: {}", to(target));
        }
        let mut parts = line.split("](");
        let mut mapped = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let (target, rest) = part.split_once(')').unwrap_or((part, ""));
            mapped.push_str(&format!("]({}){rest}", to(target)));
        }
        mapped
    };
    lines(text)
        .map(|(line, is_code)| if is_code { line.to_owned() } else { map(line) } + "\n")
        .collect()
}

/// Replaces each link whose target is empty with its text. Code is unchanged.
pub(super) fn unlink_empty(text: &str) -> String {
    let parts = text.split("```").enumerate().map(|(at, part)| {
        let mut part = part.to_owned();
        let is_prose = at % 2 == 0;
        while is_prose && let Some(end) = part.find("]()") {
            part.replace_range(end..end + "]()".len(), "");
            if let Some(start) = part[..end].rfind('[') {
                part.remove(start);
            }
        }
        part
    });
    parts.collect::<Vec<_>>().join("```")
}

/// The anchors of the headings, as GitHub makes them.
pub(crate) fn anchors(text: &str) -> Vec<String> {
    let headings = lines(text).filter(|(line, is_code)| !is_code && line.starts_with('#'));
    let headings = headings.filter_map(|(line, _)| line.trim_start_matches('#').strip_prefix(' '));
    let kept = |c: &char| c.is_alphanumeric() || " -_".contains(*c);
    let anchor = |it: &str| it.trim().to_lowercase().chars().filter(kept).collect::<String>();
    headings.map(|heading| anchor(heading).replace(' ', "-")).collect()
}

/// Removes rustdoc's attribute from the examples, because the generator does not know it.
pub(super) fn for_readers(text: &str) -> String {
    text.replace("```rust,no_run\n", "```rust\n")
}

/// Puts each paragraph that begins with "For Python" or "For Rust", and the block after it, into a
/// tab. The repository's Markdown has no tabs.
pub(super) fn with_language_tabs(text: &str) -> String {
    let mut page = String::new();
    let mut is_in_tab = false;
    let mut previous = "";
    for (line, is_code) in lines(text) {
        let begins = |language: &&str| line.starts_with(&format!("For {language}"));
        let language = ["Python", "Rust"].into_iter().find(begins);
        if let Some(language) = language
            && !is_code
            && previous.is_empty()
        {
            page += &format!("=== \"{language}\"\n\n");
            is_in_tab = true;
        }
        let indent = if is_in_tab && !line.is_empty() { "    " } else { "" };
        page += &format!("{indent}{line}\n");
        let ends_block = line == "```";
        is_in_tab &= !ends_block;
        previous = line;
    }
    page
}

/// Each line, and whether it belongs to a fenced block.
fn lines(text: &str) -> impl Iterator<Item = (&str, bool)> {
    text.lines().scan(false, |is_in_block, line| {
        let is_marker = line.trim_start().starts_with("```");
        *is_in_block ^= is_marker;
        Some((line, is_marker || *is_in_block))
    })
}

#[cfg(test)]
mod tests {
    use super::{anchors, for_readers, map_links, unlink_empty, with_language_tabs};

    #[test]
    fn links_are_mapped_except_in_code() {
        let text = "[a](x.md) ![b](y)\n```sh\n[c](z)\n```\n[d]: w\n";
        let mapped = map_links(text, |target| format!("<{target}>"));
        assert_eq!(mapped, "[a](<x.md>) ![b](<y>)\n```sh\n[c](z)\n```\n[d]: <w>\n");
    }

    #[test]
    fn a_link_without_a_target_becomes_its_text() {
        let text = "[a](x) [b\nc]() [`d`]()\n```\ne[0]()\n```\n";
        assert_eq!(unlink_empty(text), "[a](x) b\nc `d`\n```\ne[0]()\n```\n");
    }

    #[test]
    fn paragraph_for_a_language_and_its_block_become_a_tab() {
        let text = "For Rust:\n\n```sh\na\n```\n\nBoth.\n";
        let tabs = "=== \"Rust\"\n\n    For Rust:\n\n    ```sh\n    a\n    ```\n\nBoth.\n";
        assert_eq!(with_language_tabs(text), tabs);
    }

    #[test]
    fn anchors_are_those_of_github() {
        let text = "# A `run`, once\n```sh\n# no heading\n```\n## 409 – or not?\n";
        assert_eq!(anchors(text), ["a-run-once", "409--or-not"]);
    }

    #[test]
    fn attribute_of_an_example_is_left_out() {
        assert_eq!(for_readers("```rust,no_run\nb();\n```\n"), "```rust\nb();\n```\n");
    }
}
