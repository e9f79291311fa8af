//! The key: a literal, a format string over the function's arguments, or any expression.
//!
//! Extends format strings with field access, such as `{self.id}`. The compiler checks that each
//! argument exists and can be displayed.

use proc_macro2::{Span, TokenStream};
use quote::{format_ident, quote_spanned};
use syn::ext::IdentExt as _;
use syn::parse::{Parse, ParseStream};
use syn::spanned::Spanned;
use syn::{Error, Expr, ExprLit, Ident, Lit, LitStr, Result};

const HALF_A_BRACE: &str = "a brace without its other half (a brace itself is written twice)";

const NOT_A_FIELD: &str = "is neither an argument nor a field of one; for anything more give an \
     expression, `key = format!(…)` (a brace itself is written twice)";

/// The lock's key as written in the attribute: fixed text, a format string, or an expression.
pub(crate) enum Key {
    /// A string literal without anything in braces.
    Static(LitStr),
    /// A format string, with the fields that it names.
    Format(LitStr, Vec<Expr>),
    /// Any other expression, used as bytes.
    Bytes(Expr),
}

impl Parse for Key {
    fn parse(input: ParseStream<'_>) -> Result<Self> {
        let mut expression = input.parse()?;
        // A literal that another macro passes on is wrapped in a group, so unwrap it.
        while let Expr::Group(group) = expression {
            expression = *group.expr;
        }
        match expression {
            Expr::Lit(ExprLit { lit: Lit::Str(text), attrs, .. }) if attrs.is_empty() => {
                Self::of_literal(text)
            }
            expression => Ok(Self::Bytes(expression)),
        }
    }
}

impl Key {
    fn of_literal(literal: LitStr) -> Result<Self> {
        let text = literal.value();
        if text.is_empty() {
            return Err(Error::new(literal.span(), "the key must not be empty"));
        }
        if !text.contains(['{', '}']) {
            return Ok(Self::Static(literal));
        }
        let mut rewritten =
            FormatString { format: String::new(), fields: Vec::new(), span: literal.span() };
        rewritten.text(&text)?;
        if rewritten.fields.is_empty() {
            // Keep the user's own literal, so that the compiler's errors point into it.
            return Ok(Self::Format(literal, Vec::new()));
        }
        Ok(Self::Format(LitStr::new(&rewritten.format, literal.span()), rewritten.fields))
    }

    /// An expression that yields an owned key, because the body may move the arguments.
    pub(crate) fn owned(&self) -> TokenStream {
        let here = Span::mixed_site();
        match self {
            Self::Static(literal) => quote_spanned!(here=> #literal),
            Self::Format(format, fields) => {
                let names = (0..fields.len()).map(field_name);
                quote_spanned!(here=> ::std::format!(#format #(, #names = #fields)*))
            }
            Self::Bytes(expression) => quote_spanned! {here.located_at(expression.span())=>
                <[::core::primitive::u8]>::to_vec(
                    ::core::convert::AsRef::<[::core::primitive::u8]>::as_ref(&(#expression))
                )
            },
        }
    }
}

/// The name of a field's format argument. The prefix avoids a clash with the user's variables.
fn field_name(index: usize) -> Ident {
    format_ident!("redismutex_field_{index}")
}

/// Rewrites a key for `format!`, which accepts no field access: `{self.id}` becomes
/// `{redismutex_field_0}` in `format`, and `self.id` is added to `fields`.
struct FormatString {
    format: String,
    fields: Vec<Expr>,
    span: Span,
}

impl FormatString {
    fn text(&mut self, text: &str) -> Result<()> {
        let mut rest = text;
        while let Some(at) = rest.find(['{', '}']) {
            let (literal, braced) = rest.split_at(at);
            self.format.push_str(literal);
            rest = self.brace(braced)?;
        }
        self.format.push_str(rest);
        Ok(())
    }

    /// Consumes one placeholder or escaped brace, and returns the rest.
    fn brace<'a>(&mut self, braced: &'a str) -> Result<&'a str> {
        for doubled in ["{{", "}}"] {
            if let Some(rest) = braced.strip_prefix(doubled) {
                self.format.push_str(doubled);
                return Ok(rest);
            }
        }
        let inside = braced.strip_prefix('{').and_then(|inside| inside.split_once('}'));
        let Some((argument, rest)) = inside else {
            return Err(self.refused(HALF_A_BRACE));
        };
        self.argument(argument)?;
        Ok(rest)
    }

    /// Handles `name` or `name.field`, with an optional `:` and format spec.
    fn argument(&mut self, argument: &str) -> Result<()> {
        let (value, how) = argument.split_at(argument.find(':').unwrap_or(argument.len()));
        let value = value.trim();
        if value.is_empty() || value.starts_with(|first: char| first.is_ascii_digit()) {
            return Err(self.refused("say which argument: `{user_id}`"));
        }
        let literal = LitStr::new(value, self.span);
        let name = match literal.parse().ok().filter(is_argument_or_field) {
            // Format strings name an argument `r#type` without the `r#`.
            Some(Expr::Path(_)) => value.trim_start_matches("r#").to_owned(),
            None if literal.parse_with(Ident::parse_any).is_ok() => value.to_owned(),
            Some(field) => {
                self.fields.push(field);
                field_name(self.fields.len() - 1).to_string()
            }
            None => return Err(self.refused(&format!("`{value}` {NOT_A_FIELD}"))),
        };
        self.format.extend(["{", &name, how, "}"]);
        Ok(())
    }

    fn refused(&self, why: &str) -> Error {
        Error::new(self.span, format!("the key is a format string: {why}"))
    }
}

/// Whether `expression` is a variable or a field access: `a`, `a.b`, `a.b.0`.
fn is_argument_or_field(expression: &Expr) -> bool {
    match expression {
        Expr::Path(path) => path.path.get_ident().is_some(),
        Expr::Field(field) => is_argument_or_field(&field.base),
        _ => false,
    }
}
