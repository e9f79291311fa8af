//! Turns every document with a Rust example, and the macro's documentation, into a module of doc
//! tests, and the tutorial's programs into modules of `examples/tutorial.rs`.

use std::path::{Path, PathBuf};
use std::{env, fs};

/// The URL in the examples. It is replaced, because a real server may listen on that port.
const SERVER: &str = "\"redis://localhost:6379";
/// The markers of an example that needs several servers or TLS, and is only compiled.
const OTHER_SERVERS: &[&str] = &["+sentinel://", "+cluster://", "rediss://", ".node("];
/// The tutorial starts a server of its own, with this URL.
const TUTORIAL_SERVER: &str = "\"redis://127.0.0.1:6390\"";
/// The file with the macro's documentation, whose own crate cannot use the library.
const MACRO: &str = "../redismutex-macros/src/lib.rs";

fn main() {
    let root = Path::new("../..");
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("Cargo sets it"));
    println!("cargo::rerun-if-changed=../../docs");
    let pages = [
        "../../docs/**/*.md",
        "../../crates/*/README.md",
        "../../crates/*/guide/*.md",
        "../../README.md",
    ];
    let pages = pages.into_iter().flat_map(|it| glob::glob(it).expect("the pattern is valid"));
    let mut modules = String::new();
    for page in pages.map(|page| page.expect("the directory is readable")) {
        println!("cargo::rerun-if-changed={}", page.display());
        let text = fs::read_to_string(&page).expect("a document is text");
        if page.ends_with("docs/start/tutorial.md") {
            fs::write(out.join("tutorial.rs"), tutorial(&text)).expect("OUT_DIR is writable");
        } else if text.contains("```rust") {
            let name = page.strip_prefix(root).expect("a page is below the root").to_string_lossy();
            let name = name.to_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "_");
            let copy = out.join(&name);
            fs::write(&copy, for_tests(&text)).expect("OUT_DIR is writable");
            modules += &format!("#[doc = include_str!({copy:?})] mod {name} {{}}\n");
        }
    }
    assert!(!modules.is_empty(), "found no document with a Rust example");
    println!("cargo::rerun-if-changed={MACRO}");
    let source = fs::read_to_string(MACRO).expect("the macro's source is text");
    modules.extend(source.split_inclusive('\n').filter(|line| line.starts_with("///")));
    modules += "mod with_redismutex {}\n";
    fs::write(out.join("pages.rs"), modules).expect("OUT_DIR is writable");
}

/// A module for each program that the reader saves in `src/bin`, and the list `PROGRAMS`.
fn tutorial(page: &str) -> String {
    let (mut modules, mut list) = (String::new(), String::new());
    for part in page.split("save this as `src/bin/").skip(1) {
        let (name, rest) = part.split_once(".rs`:\n\n```rust\n").expect("a program follows");
        let code = rest.split("```").next().unwrap_or_default();
        let code = code.replace(TUTORIAL_SERVER, "crate::url()");
        assert!(!code.contains("redis://"), "{name} must connect only to {TUTORIAL_SERVER}");
        modules += &format!("mod {name} {{ {} }}\n", code.replace("fn main", "pub(super) fn main"));
        list += &format!("({name:?}, {name}::main), ");
    }
    format!("{modules}const PROGRAMS: &[(&str, Main)] = &[{list}];\n")
}

/// The page with a private server in each example. Every line keeps its number.
fn for_tests(page: &str) -> String {
    // Rustdoc's hidden lines would show in Markdown, so an example's test is a comment after it.
    let page = page.replace("```\n<!-- the test of this example:\n", "\n\n");
    let page = page.replace("\nend of the test -->", "\n```");
    let parts = page.split("```").enumerate().map(|(at, part)| match part.split_once('\n') {
        Some((kind, code)) if at % 2 == 1 && kind.starts_with("rust") => {
            let runs = kind == "rust";
            let code = with_private_server(code, runs).unwrap_or_else(|why| {
                format!("compile_error!({why:?});{}", "\n".repeat(code.matches('\n').count()))
            });
            format!("{kind}\n{code}")
        }
        // Rustdoc would take a block without a language for Rust.
        Some(("", text)) if at % 2 == 1 => format!("text\n{text}"),
        _ => part.to_owned(),
    });
    parts.collect::<Vec<_>>().join("```")
}

fn with_private_server(code: &str, runs: bool) -> Result<String, &'static str> {
    let needs_others = OTHER_SERVERS.iter().any(|mark| code.contains(mark));
    match (runs, needs_others) {
        (false, true) => return Ok(code.to_owned()),
        (false, false) => return Err("this example can run: open it with plain `rust`"),
        (true, true) => return Err("this example needs other servers: mark it `no_run`"),
        (true, false) => {}
    }
    let mut parts = code.split(SERVER);
    let mut changed = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        changed += &format!("redismutex_documents::url(\"{}", part.replacen('"', "\")", 1));
    }
    let connects = changed != code || code.contains("TestServer::start");
    match connects && !changed.contains("redis://") {
        true => Ok(changed),
        false => Err("an example must connect, and only to \"redis://localhost:6379/1\""),
    }
}
