//! Renders the text of a terminal as SVG. `xtask` includes this file, so it uses only `std`.

use std::fmt::Write as _;

/// The size of a cell in pixels; any monospaced font is stretched to it.
const CELL: (usize, usize) = (8, 18);
const MARGIN: usize = 14;
const BACKGROUND: &str = "#16181d";
const FOREGROUND: &str = "#d8dee9";

/// Adjacent characters of one style. Each takes one cell.
#[derive(Default)]
pub(super) struct Span {
    pub(super) text: String,
    pub(super) color: Option<&'static str>,
    pub(super) background: Option<&'static str>,
    pub(super) is_bold: bool,
}

/// `title` is the text for screen readers.
pub(super) fn of(lines: &[Vec<Span>], title: &str) -> String {
    let widths = lines.iter().map(|line| line.iter().map(|span| pixels(&span.text)).sum());
    let text_width: usize = widths.max().unwrap_or_default();
    let (width, height) = (text_width + 2 * MARGIN, lines.len() * CELL.1 + 2 * MARGIN);
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" width=\"{width}\" \
         height=\"{height}\" role=\"img\">\n<title>{title}</title>\n\
         <rect width=\"100%\" height=\"100%\" rx=\"8\" fill=\"{BACKGROUND}\"/>\n\
         <g font-family=\"ui-monospace, 'DejaVu Sans Mono', Menlo, Consolas, monospace\" font-size=\"13\" \
         xml:space=\"preserve\">\n"
    );
    for (row, line) in lines.iter().enumerate() {
        let mut left = MARGIN;
        for span in line {
            piece(&mut svg, span, left, MARGIN + row * CELL.1);
            left += pixels(&span.text);
        }
    }
    svg.push_str("</g>\n</svg>\n");
    svg
}

fn pixels(text: &str) -> usize {
    text.chars().count() * CELL.0
}

fn piece(svg: &mut String, span: &Span, left: usize, top: usize) {
    if let Some(fill) = span.background {
        let (width, height) = (pixels(&span.text), CELL.1);
        let _ = writeln!(
            svg,
            "<rect x=\"{left}\" y=\"{top}\" width=\"{width}\" height=\"{height}\" fill=\"{fill}\"/>"
        );
    }
    let ended = span.text.trim_end();
    let written = ended.trim_start();
    if written.is_empty() {
        return;
    }
    let left = left + pixels(ended) - pixels(written);
    let length = pixels(written);
    let base = top + CELL.1 - 5;
    let fill = span.color.unwrap_or(FOREGROUND);
    let weight = if span.is_bold { " font-weight=\"bold\"" } else { "" };
    let _ = writeln!(
        svg,
        "<text x=\"{left}\" y=\"{base}\" textLength=\"{length}\" fill=\"{fill}\"{weight}>{}</text>",
        escaped(written)
    );
}

fn escaped(text: &str) -> String {
    // Viewers that ignore `xml:space` would collapse ordinary spaces.
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace(' ', "\u{a0}")
}
