//! Wraps the function's body in an async block or a closure.
//!
//! The wrapper must declare the return type, which `?` and coercions in the body depend on.

use crate::function::Function;
use proc_macro2::{Span, TokenStream};
use quote::{quote, quote_spanned};
use syn::parse::Parser;
use syn::visit_mut::{self, VisitMut};
use syn::{Block, Expr, Ident, Stmt, Type, parse_quote};

/// Wraps the body in `async move { … }`, so that `return` and `?` cannot skip the release.
pub(crate) fn future(function: &Function) -> TokenStream {
    let returned = annotation(&function.returned);
    let body = &function.body;
    // An async block cannot declare its type, so a `return` that never runs sets it.
    quote_spanned! {Span::mixed_site()=>
        async move {
            if let ::core::option::Option::Some(it) = ::core::option::Option::None::<#returned> {
                return it;
            }
            #body
        }
    }
}

/// Wraps the body in `move |guard| -> … { … }`, which binds the guard's lease to the name `lease`.
pub(crate) fn closure(function: &Function, lease: Option<&Ident>) -> TokenStream {
    let returned = annotation(&function.returned);
    let body = &function.body;
    let here = Span::mixed_site();
    let lease = lease.map(|name| quote_spanned!(here=> let #name = _guard.lease();));
    quote_spanned!(here=> move |_guard| -> #returned { #lease #body })
}

/// Returns the body without its box if it is `Box::pin(async move { … })`, which is what
/// `async_trait` generates. Another `#[with_redismutex]` puts `let` statements before that.
pub(crate) fn boxed(function: &Function) -> Option<TokenStream> {
    let mut statements = Block::parse_within.parse2(function.body.clone()).ok()?;
    let Stmt::Expr(Expr::Call(call), None) = statements.pop()? else { return None };
    if !statements.iter().all(|statement| matches!(statement, Stmt::Local(_))) {
        return None;
    }
    let Expr::Path(called) = *call.func else { return None };
    let called = called.path.segments.into_iter().map(|segment| segment.ident);
    if !called.rev().take(2).eq(["pin", "Box"]) {
        return None;
    }
    match call.args.into_iter().next() {
        Some(Expr::Async(block)) => Some(quote!({ #(#statements)* #block })),
        _ => None,
    }
}

/// The return type with each `impl Trait` replaced by `_`, which is valid inside a function.
fn annotation(returned: &Type) -> Type {
    struct EraseImplTrait;
    impl VisitMut for EraseImplTrait {
        fn visit_type_mut(&mut self, found: &mut Type) {
            match found {
                Type::ImplTrait(_) => *found = parse_quote!(_),
                _ => visit_mut::visit_type_mut(self, found),
            }
        }
    }
    let mut returned = returned.clone();
    EraseImplTrait.visit_type_mut(&mut returned);
    returned
}
