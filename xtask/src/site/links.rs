//! Minimal Markdown processing: links, headings and code fences.

/// Maps each link's target through `to`. Code is unchanged.
pub(super) fn map_links(text: &str, mut to: impl FnMut(&str) -> String) -> String {
    map_lines(text, |line, fence| {
        if fence.is_some() {
            return Some(line.to_owned());
        }
        if let Some((name, target)) = line.split_once("]: ").filter(|_| line.starts_with('[')) {
            return Some(format!("{name}]: {}", to(target)));
        }
        let mut parts = line.split("](");
        let mut mapped = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let (target, rest) = part.split_once(')').unwrap_or((part, ""));
            mapped.push_str(&format!("]({}){rest}", to(target)));
        }
        Some(mapped)
    })
}

/// Replaces each link whose target is empty with its text. Code is unchanged.
pub(super) fn unlink_empty(text: &str) -> String {
    let parts = text.split("```").enumerate().map(|(at, part)| {
        let mut part = part.to_owned();
        while let Some(end) = part.find("]()").filter(|_| at % 2 == 0) {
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
pub(super) fn anchors(text: &str) -> Vec<String> {
    let mut anchors: Vec<String> = Vec::new();
    map_lines(text, |line, fence| {
        let heading = line.trim_start_matches('#').strip_prefix(' ');
        if let Some(heading) = heading.filter(|_| fence.is_none() && line.starts_with('#')) {
            let kept = |c: &char| c.is_alphanumeric() || " -_".contains(*c);
            let anchor: String = heading.trim().to_lowercase().chars().filter(kept).collect();
            anchors.push(anchor.replace(' ', "-"));
        }
        None
    });
    anchors
}

/// Removes rustdoc's hidden lines and attributes from the examples.
pub(super) fn for_readers(text: &str) -> String {
    map_lines(text, |line, fence| match fence {
        Some("rust") if line == "#" || line.starts_with("# ") => None,
        _ if line.starts_with("```rust,") => Some("```rust".to_owned()),
        _ => Some(line.to_owned()),
    })
}

/// Calls `map` with each line and the language of its code fence, if any. A line is dropped if
/// `map` returns `None`.
fn map_lines(text: &str, mut map: impl FnMut(&str, Option<&str>) -> Option<String>) -> String {
    let mut fence = None;
    let mut mapped = String::with_capacity(text.len());
    for line in text.lines() {
        let marker = line.trim_start().strip_prefix("```");
        let inside = if marker.is_some() { Some("") } else { fence };
        if let Some(line) = map(line, inside) {
            mapped.push_str(&line);
            mapped.push('\n');
        }
        if let Some(language) = marker {
            let language = language.split(',').next().unwrap_or_default();
            fence = if fence.is_some() { None } else { Some(language) };
        }
    }
    mapped
}

#[cfg(test)]
mod tests {
    use super::{anchors, for_readers, map_links, unlink_empty};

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
    fn anchors_are_those_of_github() {
        let text = "# A `run`, once\n```sh\n# no heading\n```\n## 409 – or not?\n";
        assert_eq!(anchors(text), ["a-run-once", "409--or-not"]);
    }

    #[test]
    fn hidden_lines_of_examples_are_left_out() {
        let text = "```rust,no_run\n# use a::B;\n#[attribute]\nb();\n```\n# Heading\n";
        assert_eq!(for_readers(text), "```rust\n#[attribute]\nb();\n```\n# Heading\n");
    }
}
