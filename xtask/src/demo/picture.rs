//! Renders the timeline as SVG, for the documentation.

use std::fmt::Write as _;

/// The size of a character in pixels; any monospaced font is stretched to it.
const CHARACTER: (usize, usize) = (8, 18);
const MARGIN: usize = 14;
const BACKGROUND: &str = "#16181d";
const FOREGROUND: &str = "#d8dee9";
/// The colours of the workers' rows, used in rotation.
const ROWS: [&str; 4] = ["#56b6c2", "#e5c07b", "#98c379", "#c678dd"];

/// Renders `text` with one colour for each worker. `title` is for screen readers.
pub(super) fn of(text: &str, title: &str) -> String {
    let lines: Vec<_> = text.lines().map(str::trim_end).collect();
    let columns = lines.iter().map(|line| line.chars().count()).max().unwrap_or_default();
    let width = columns * CHARACTER.0 + 2 * MARGIN;
    let height = lines.len() * CHARACTER.1 + 2 * MARGIN;
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" width=\"{width}\" \
         height=\"{height}\" role=\"img\">\n<title>{title}</title>\n\
         <rect width=\"100%\" height=\"100%\" rx=\"8\" fill=\"{BACKGROUND}\"/>\n\
         <g font-family=\"ui-monospace, 'DejaVu Sans Mono', Menlo, Consolas, monospace\" font-size=\"13\" \
         xml:space=\"preserve\">\n"
    );
    let mut workers = ROWS.iter().cycle();
    for (number, line) in lines.into_iter().enumerate() {
        let written = line.trim_start();
        if written.is_empty() {
            continue;
        }
        let is_worker = written.starts_with("worker");
        let fill = workers.next().filter(|_| is_worker).copied().unwrap_or(FOREGROUND);
        let length = written.chars().count();
        let left = MARGIN + (line.chars().count() - length) * CHARACTER.0;
        let base = MARGIN + (number + 1) * CHARACTER.1 - 5;
        let _ = writeln!(
            svg,
            "<text x=\"{left}\" y=\"{base}\" textLength=\"{}\" fill=\"{fill}\">{}</text>",
            length * CHARACTER.0,
            // Viewers without support for xml:space would collapse ordinary spaces.
            written.replace(' ', "\u{a0}")
        );
    }
    svg.push_str("</g>\n</svg>\n");
    svg
}
