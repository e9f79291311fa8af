//! The Rust examples of the README and of `docs/`, compiled as doc tests.
//!
//! A crate of its own, because examples use crates that the library does not need, and because a
//! published crate cannot read files outside its directory.

/// One module for each page, so that a failure names the page.
macro_rules! pages {
    ($($name:ident: $file:literal,)*) => {
        $(#[cfg(doctest)] #[doc = include_str!(concat!("../../../docs/", $file))] mod $name {})*

        /// The pages whose examples are tested here.
        pub const PAGES: &[&str] = &[$($file),*];
    };
}

#[cfg(doctest)]
#[doc = include_str!("../../../README.md")]
mod readme {}

pages! {
    migrating: "migrating.md",
    once: "once.md",
    recipes: "recipes.md",
    shares: "shares.md",
    single_flight: "single-flight.md",
    topologies: "topologies.md",
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    #[test]
    fn every_page_with_rust_is_tested() {
        let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs");
        let pages = fs::read_dir(docs).expect("there are documents").flatten();
        let has_rust = |page: &fs::DirEntry| {
            let text = fs::read_to_string(page.path()).unwrap_or_default();
            text.contains("```rust")
        };
        let names = pages.filter(has_rust).map(|page| page.file_name().into_string());
        let mut names: Vec<String> = names.map(|name| name.expect("a page has a name")).collect();
        names.sort();
        assert_eq!(names, super::PAGES);
    }
}
