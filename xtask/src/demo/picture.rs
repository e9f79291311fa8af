//! Renders the timeline as SVG, for the documentation.

#[path = "../../../crates/redismutex-cli/src/tools/pictures/svg.rs"]
mod svg;

/// The colours of the workers' rows, used in rotation.
const ROWS: [&str; 4] = ["#56b6c2", "#e5c07b", "#98c379", "#c678dd"];

/// Renders `text` with one colour for each worker. `title` is for screen readers.
pub(super) fn of(text: &str, title: &str) -> String {
    let mut colors = ROWS.into_iter().cycle();
    let line = |line: &str| {
        let text = line.trim_end().to_owned();
        let color = if text.is_empty() { None } else { colors.next() };
        let color = if text.trim_start().starts_with("worker") { color } else { None };
        vec![svg::Span { text, color, ..svg::Span::default() }]
    };
    svg::of(&text.lines().map(line).collect::<Vec<_>>(), title)
}
