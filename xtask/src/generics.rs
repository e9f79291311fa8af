//! Checks that a user's crate does not compile the engine again.
//!
//! The engine is generic, so the compiler generates its code in each crate that polls one of its
//! futures or drops one of its locks. The library prevents that with `runtime::boxed::Boxed`. This
//! check compiles a small application to LLVM IR, and counts the engine's functions in it.

use std::collections::BTreeSet;
use std::path::Path;

use crate::run::{self, Result, WORKSPACE, cargo, program};

const APPLICATION: &str = "xtask/src/generics/application.rs";
const ENGINE: &str = "redismutex_core::engine::";
/// Allows for a few small functions, such as the drop of a caller of `get_or_compute`.
const MAX_ENGINE_FUNCTIONS: usize = 25;

/// From level 2 on, a crate generates the generic code that it needs, as in a release build, and
/// does not share that of its dependencies. LLVM's passes are slow and would hide functions by
/// inlining them, so they are left out. With v0 mangling, a name begins with its type's own path.
const RUSTC_ARGUMENTS: &str = "--edition=2024 --crate-type=lib --emit=llvm-ir=- -Copt-level=2 \
    -Cno-prepopulate-passes -Ccodegen-units=1 -Csymbol-mangling-version=v0";

pub(crate) fn check() -> Result {
    let linking = library_arguments()?;
    let mut rustc = program(std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()));
    rustc.args(RUSTC_ARGUMENTS.split(' ')).arg(APPLICATION);
    rustc.args(linking);
    let (has_compiled, ir) = run::capture_stdout(&mut rustc)?;
    if !has_compiled {
        return Err(format!("{APPLICATION} does not compile (see above)"));
    }
    if defined_functions(&ir, "redismutex::").is_empty() {
        return Err(format!("found no function names in the LLVM IR: correct {}", file!()));
    }
    let functions = defined_functions(&ir, ENGINE);
    let count = functions.len();
    println!("  {APPLICATION} compiles {count} functions of the engine");
    if count <= MAX_ENGINE_FUNCTIONS {
        return Ok(());
    }
    for name in functions.iter().take(MAX_ENGINE_FUNCTIONS) {
        println!("    {name:.150}");
    }
    Err(format!(
        "a user's crate compiles {count} functions of the engine, and may compile \
         {MAX_ENGINE_FUNCTIONS}: see `Boxed` in crates/redismutex/src/runtime/boxed.rs"
    ))
}

/// Builds the library, and returns the arguments with which rustc finds it and its dependencies. An
/// example has the features of the tests, so their build is reused.
fn library_arguments() -> Result<BTreeSet<String>> {
    let mut build = cargo();
    build.args(["build", "--quiet", "--example=basic", "--message-format=json-render-diagnostics"]);
    let (has_built, messages) = run::capture_stdout(build.args(WORKSPACE.split(' ')))?;
    if !has_built {
        return Err("the library does not build (see above)".to_owned());
    }
    let mut arguments = BTreeSet::new();
    // Each crate has a directory of its own.
    for file in messages.split('"').map(Path::new).filter(|it| it.is_absolute()) {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        if let Some(directory) = file.parent()
            && name.starts_with("lib")
            && file.ends_with(Path::new("out").join(&*name))
        {
            arguments.insert(format!("-Ldependency={}", directory.display()));
        }
        if name.starts_with("libredismutex-") {
            arguments.insert(format!("--extern=redismutex={}", file.display()));
        }
    }
    Ok(arguments)
}

/// The functions and methods under the path `module` that `ir` defines. rustc writes the name of
/// each in a comment above it, which may be followed by one with its attributes.
fn defined_functions<'a>(ir: &'a str, module: &str) -> Vec<&'a str> {
    ir.split("\n\n")
        .filter(|item| item.contains("\ndefine "))
        .filter_map(|item| item.lines().next()?.strip_prefix("; "))
        .filter(|name| name.trim_start_matches('<').starts_with(module))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::defined_functions;

    #[test]
    fn only_definitions_in_the_module_count() {
        let ir = "; a::free\n; Function Attrs: nounwind\ndefine void @x() {\n}\n\n\
                  ; <a::Type>::method\ndefine void @y() {\nstart:\n\nbb1:\n; call a::free\n}\n\n\
                  ; b::generic::<a::Type>\ndefine void @z() {\n}\n\n\
                  ; a::external\ndeclare void @w()\n";
        assert_eq!(defined_functions(ir, "a::"), ["a::free", "<a::Type>::method"]);
    }
}
