//! Finds the paths by which a Rust file names the items of its own crate.

use std::iter::Peekable;
use std::vec;

/// A path from the root of the crate. A group in braces gives one for each of its members.
pub(super) struct ItemPath<'a> {
    pub(super) line: usize,
    pub(super) segments: Vec<&'a str>,
    /// The last segment, or the name after `as`.
    pub(super) name: &'a str,
}

/// The paths in the `use` declarations of a crate's root.
pub(super) fn imported_by_root(text: &str) -> Vec<ItemPath<'_>> {
    let mut tokens = Tokens::of(text);
    let mut paths = Vec::new();
    while let Some(token) = tokens.next() {
        match token.text {
            "use" => tokens.read_path(Vec::new(), &mut paths),
            "{" => tokens.skip_block(),
            _ => {}
        }
    }
    paths
}

/// The paths that begin with `crate` or `super` in the file of `module`, outside `mod tests`.
pub(super) fn named_by<'a>(module: &[&'a str], text: &'a str) -> Vec<ItemPath<'a>> {
    let mut tokens = Tokens::of(text);
    let mut paths = Vec::new();
    // For each open brace, the name of the inline module that it begins, if any.
    let mut blocks: Vec<Option<&str>> = Vec::new();
    while let Some(token) = tokens.next() {
        match token.text {
            "crate" | "super" if tokens.take("::") => {
                let inline = blocks.iter().flatten();
                let mut start: Vec<_> = module.iter().chain(inline).copied().collect();
                follow(&mut start, token.text);
                tokens.read_path(start, &mut paths);
            }
            // The path in `pub(in crate::engine)` imports nothing.
            "pub" if tokens.take("(") => while tokens.next().is_some_and(|it| it.text != ")") {},
            "mod" => match tokens.next() {
                Some(name) if name.text == "tests" && tokens.take("{") => tokens.skip_block(),
                Some(name) if tokens.take("{") => blocks.push(Some(name.text)),
                _ => {}
            },
            "{" => blocks.push(None),
            "}" => _ = blocks.pop(),
            _ => {}
        }
    }
    paths
}

fn follow<'a>(path: &mut Vec<&'a str>, segment: &'a str) {
    match segment {
        "crate" => path.clear(),
        "super" => _ = path.pop(),
        "self" => {}
        name => path.push(name),
    }
}

/// A word, `::` or another single sign.
struct Token<'a> {
    line: usize,
    text: &'a str,
}

/// The code of a file, without its comments, strings and characters.
struct Tokens<'a>(Peekable<vec::IntoIter<Token<'a>>>);

impl<'a> Tokens<'a> {
    fn of(mut rest: &'a str) -> Self {
        let mut tokens = Vec::new();
        let mut line = 1;
        while !rest.is_empty() {
            let skipped = comment_length(rest).or_else(|| literal_length(rest));
            let (text, after) = rest.split_at(skipped.unwrap_or_else(|| token_length(rest)));
            if skipped.is_none() && !text.trim().is_empty() {
                tokens.push(Token { line, text });
            }
            line += text.matches('\n').count();
            rest = after;
        }
        Self(tokens.into_iter().peekable())
    }

    fn next(&mut self) -> Option<Token<'a>> {
        self.0.next()
    }

    /// Takes the next token if it is `text`.
    fn take(&mut self, text: &str) -> bool {
        self.0.next_if(|token| token.text == text).is_some()
    }

    /// Skips to the end of a block whose opening brace was taken.
    fn skip_block(&mut self) {
        while let Some(token) = self.next() {
            match token.text {
                "{" => self.skip_block(),
                "}" => return,
                _ => {}
            }
        }
    }

    /// Reads the rest of a path that begins with `segments`.
    fn read_path(&mut self, mut segments: Vec<&'a str>, paths: &mut Vec<ItemPath<'a>>) {
        if self.take("{") {
            while self.0.peek().is_some() && !self.take("}") {
                self.read_path(segments.clone(), paths);
                self.take(",");
            }
            return;
        }
        let Some(Token { line, text }) = self.next() else { return };
        follow(&mut segments, text);
        if self.take("::") {
            return self.read_path(segments, paths);
        }
        let alias = if self.take("as") { self.next() } else { None };
        let name = alias.map_or(segments.last().copied().unwrap_or_default(), |it| it.text);
        paths.push(ItemPath { line, segments, name });
    }
}

fn token_length(code: &str) -> usize {
    let word = code.find(|sign: char| !sign.is_alphanumeric() && sign != '_');
    match word.unwrap_or(code.len()) {
        0 if code.starts_with("::") => 2,
        0 => code.chars().next().map_or(0, char::len_utf8),
        length => length,
    }
}

fn comment_length(code: &str) -> Option<usize> {
    match code.get(..2)? {
        "//" => Some(code.find('\n').unwrap_or(code.len())),
        "/*" => Some(code.find("*/")? + 2),
        _ => None,
    }
}

/// The length of the string or the character with which `code` begins.
fn literal_length(code: &str) -> Option<usize> {
    if let Some(raw) = ["r", "br", "cr"].iter().find_map(|prefix| code.strip_prefix(prefix)) {
        let quoted = raw.trim_start_matches('#');
        let end = format!("\"{}", &raw[..raw.len() - quoted.len()]);
        let (_, after) = quoted.strip_prefix('"')?.split_once(&end)?;
        return Some(code.len() - after.len());
    }
    // The quote of a lifetime has no end.
    let is_character = code.starts_with("'\\") || code.chars().nth(2) == Some('\'');
    let mut signs = code.chars();
    let quote = signs.next().filter(|sign| *sign == '"' || (*sign == '\'' && is_character))?;
    loop {
        match signs.next()? {
            '\\' => _ = signs.next(),
            sign if sign == quote => return Some(code.len() - signs.as_str().len()),
            _ => {}
        }
    }
}
