//! Generates the function: a call of the library, which receives the original body.

use crate::body;
use crate::function::Function;
use crate::options::Options;
use proc_macro2::{Span, TokenStream};
use quote::{format_ident, quote, quote_spanned};
use syn::Result;
use syn::spanned::Spanned;

pub(crate) fn expand(options: TokenStream, item: TokenStream) -> Result<TokenStream> {
    let function: Function = syn::parse2(item)?;
    let options: Options = syn::parse2(options)?;
    let body = guarded(&options, &function);
    let Function { attributes, visibility, signature, .. } = &function;
    Ok(quote!(#(#attributes)* #visibility #signature { #body }))
}

fn guarded(options: &Options, function: &Function) -> TokenStream {
    let is_async = function.signature.asyncness.is_some();
    let boxed = if is_async { None } else { body::boxed(function) };
    let blocking = !is_async && boxed.is_none();
    let prepared = prepared(options, blocking);
    // If the return type is not a suitable `Result`, this span makes the compiler point at it.
    let here = Span::mixed_site().located_at(function.returned.span());
    let awaited = |body: TokenStream| match &options.lease {
        Some(lease) => quote_spanned! {here=>
            let guard = mutex.acquire(key).await?;
            guard.try_run(move |#lease| #body).await
        },
        None => quote_spanned!(here=> mutex.try_with(key, move || #body).await),
    };
    let call = if let Some(body) = boxed {
        let call = awaited(body);
        quote_spanned!(here=> ::std::boxed::Box::pin(async move { #call }))
    } else if blocking {
        let body = body::closure(function, options.lease.as_ref());
        quote_spanned!(here=> mutex.try_with(key, #body))
    } else {
        awaited(body::future(function))
    };
    quote!(#prepared #call)
}

/// Statements that bind an owned `mutex` and `key`, before the body can move the arguments.
fn prepared(options: &Options, blocking: bool) -> TokenStream {
    let here = Span::mixed_site();
    let library =
        options.library.as_ref().map_or(quote_spanned!(here=> ::redismutex), |it| quote!(#it));
    let face = if blocking { quote!(#library::blocking) } else { library };
    let Options { mutex, key, settings, .. } = options;
    let key = key.owned();
    // The type annotation on `mutex` below dereferences references, `Arc`s and `LazyLock`s.
    let borrowed = quote_spanned!(here.located_at(mutex.span())=> &(#mutex));
    let settings = settings.iter().map(|(name, value)| {
        let method = format_ident!("with_{name}");
        quote_spanned!(here.located_at(value.span())=> .#method(#value))
    });
    quote_spanned! {here=>
        let mutex = {
            let mutex: &#face::RedisMutex = #borrowed;
            ::core::clone::Clone::clone(mutex) #(#settings)*
        };
        let key = #key;
    }
}
