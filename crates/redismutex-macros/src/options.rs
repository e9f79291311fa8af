//! Parses the attribute's arguments: the mutex, then named options.

use crate::key::Key;
use proc_macro2::Span;
use syn::ext::IdentExt;
use syn::parse::{Parse, ParseStream};
use syn::{Error, Expr, Ident, Path, Result, Token, parse_quote_spanned};

/// The settings that one function can override, in the order in which errors list them. Each has a
/// `with_…` method on the mutex.
const SETTINGS: &[&str] = &[
    "block_time",
    "delay",
    "expiry",
    "renew",
    "min_hold",
    "max_hold",
    "label",
    "limit",
    "permits",
    "shared",
    "wait_for_release",
];

const MUTEX_FIRST: &str = "the mutex comes first: `#[with_redismutex(mutex, key = \"…\")]`, where \
     `mutex` is any expression in scope inside the function, such as an argument or `self.mutex`";

const WHICH_LOCK: &str = "the option `key` is missing: which lock? `key = \"report\"`, or with the \
     function's arguments `key = \"user:{user_id}\"`";

const LEASE_IS_A_NAME: &str = "`lease` names the variable in which the body gets its `Lease`: \
     `lease = lease`. To say how long the lease lasts, set `expiry`";

/// The arguments of `#[with_redismutex(...)]`.
pub(crate) struct Options {
    pub(crate) mutex: Expr,
    pub(crate) key: Key,
    /// The given settings, in source order.
    pub(crate) settings: Vec<(Ident, Expr)>,
    /// The name under which the body gets its `Lease`.
    pub(crate) lease: Option<Ident>,
    /// The path of the `redismutex` crate, which the user may have renamed.
    pub(crate) library: Option<Path>,
}

impl Parse for Options {
    fn parse(input: ParseStream<'_>) -> Result<Self> {
        if input.is_empty() || is_option(input) {
            return Err(Error::new(input.span(), MUTEX_FIRST));
        }
        let mutex = input.parse()?;
        let mut named = NamedOptions::default();
        while !input.is_empty() {
            input.parse::<Token![,]>()?;
            if input.is_empty() {
                break;
            }
            named.take_one(input)?;
        }
        let key = named.key.ok_or_else(|| Error::new(Span::call_site(), WHICH_LOCK))?;
        let NamedOptions { settings, lease, library, .. } = named;
        Ok(Self { mutex, key, settings, lease, library })
    }
}

/// Whether `name =` comes next, as opposed to an expression.
fn is_option(input: ParseStream<'_>) -> bool {
    input.peek(Ident::peek_any) && input.peek2(Token![=]) && !input.peek2(Token![==])
}

/// Whether `shared` comes next without a value, which means `shared = true`.
fn is_bare_shared(input: ParseStream<'_>) -> bool {
    !is_option(input) && input.cursor().ident().is_some_and(|(name, _)| name == "shared")
}

#[derive(Default)]
struct NamedOptions {
    key: Option<Key>,
    settings: Vec<(Ident, Expr)>,
    lease: Option<Ident>,
    library: Option<Path>,
}

impl NamedOptions {
    fn take_one(&mut self, input: ParseStream<'_>) -> Result<()> {
        if is_bare_shared(input) {
            let name: Ident = input.parse()?;
            self.refuse_doubled(&name)?;
            let value = parse_quote_spanned!(name.span()=> true);
            self.settings.push((name, value));
            return Ok(());
        }
        if !is_option(input) {
            let message = format!("expected an option, `name = value`: {}", listed());
            return Err(Error::new(input.span(), message));
        }
        let name = input.call(Ident::parse_any)?;
        input.parse::<Token![=]>()?;
        self.refuse_doubled(&name)?;
        match name.to_string().as_str() {
            "key" => self.key = Some(input.parse()?),
            "lease" => self.lease = Some(lease_name(input)?),
            "crate" => self.library = Some(input.call(Path::parse_mod_style)?),
            setting if SETTINGS.contains(&setting) => self.settings.push((name, input.parse()?)),
            unknown => {
                let message = format!("there is no option `{unknown}`: {}", listed());
                return Err(Error::new(name.span(), message));
            }
        }
        Ok(())
    }

    fn refuse_doubled(&self, name: &Ident) -> Result<()> {
        let doubled = (name == "key" && self.key.is_some())
            || (name == "lease" && self.lease.is_some())
            || (name == "crate" && self.library.is_some())
            || self.settings.iter().any(|(seen, _)| seen == name);
        if doubled {
            return Err(Error::new(name.span(), format!("the option `{name}` is given twice")));
        }
        Ok(())
    }
}

fn lease_name(input: ParseStream<'_>) -> Result<Ident> {
    let name = input.parse::<Ident>().map_err(|error| Error::new(error.span(), LEASE_IS_A_NAME))?;
    let is_alone = input.is_empty() || input.peek(Token![,]);
    if is_alone { Ok(name) } else { Err(Error::new(name.span(), LEASE_IS_A_NAME)) }
}

fn listed() -> String {
    format!("there are `key`, `lease`, `{}` and `crate`", SETTINGS.join("`, `"))
}
