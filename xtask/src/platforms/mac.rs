//! Lints and links for macOS without Apple's SDK. Nothing is run.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::zig::Zig;
use crate::run::{self, Result, program};
use crate::toolchain::Toolchain;

const TARGET: &str = "aarch64-apple-darwin";

/// Everything that a user builds: the libraries, the command line, the extension, xtask and the
/// tests.
const EVERYTHING: &str =
    "--quiet --locked --workspace --exclude redismutex-fuzz --all-features --all-targets";

/// Apple's frameworks that the programs link, each with the crate that declares its symbols.
const FRAMEWORKS: [(&str, &str); 2] =
    [("Security", "security-framework-sys"), ("CoreFoundation", "core-foundation-sys")];

pub(super) fn toolchain() -> Result<Toolchain> {
    Toolchain::find(TARGET)
}

/// The linter needs no compiled C code, so `true` stands in for the C compiler.
pub(super) fn lint() -> Result {
    let line = format!("cargo-clippy clippy --keep-going --target {TARGET} {EVERYTHING}");
    let mut clippy = toolchain()?.command(&line);
    clippy.envs(["CC", "AR"].map(|tool| (format!("{tool}_{TARGET}"), "true")));
    run::run(clippy.args(["--", "-D", "warnings"]))
}

/// Links the command line and the Python extension.
pub(super) fn link() -> Result {
    let toolchain = toolchain()?;
    let search_stubs = format!("-Lframework={}", write_stubs(&toolchain)?.display());
    let zig = Zig::install(toolchain, TARGET)?;
    run::run(&mut zig.cargo("build -p redismutex-cli -p redismutex-python", &[&search_stubs]))?;
    zig.linked("redismutex")?;
    zig.linked("lib_core.dylib").map(drop)
}

/// Writes a stub for each of [`FRAMEWORKS`], and returns their directory. A stub has whatever its
/// crate declares, so the link does not show that the real framework has those symbols.
fn write_stubs(toolchain: &Toolchain) -> Result<PathBuf> {
    let line = format!("cargo metadata --locked --format-version 1 --filter-platform {TARGET}");
    let metadata = run::quietly(&mut toolchain.command(&line))?;
    let stubs = run::built()?.join("mac-stubs");
    for (framework, package) in FRAMEWORKS {
        let source = source_of(package, &metadata)
            .ok_or_else(|| format!("{package} is not a dependency: correct {}", file!()))?;
        let file = stubs.join(format!("{framework}.framework/{framework}.tbd"));
        run::write(&file, stub(framework, &declared_symbols(&source)?))?;
    }
    Ok(stubs)
}

/// The directory `src` of `package`, according to the output of `cargo metadata`.
fn source_of(package: &str, metadata: &str) -> Option<PathBuf> {
    let (_, entry) = metadata.split_once(&format!(r#""name":"{package}","version":"#))?;
    let (_, rest) = entry.split_once(r#""manifest_path":""#)?;
    let (manifest, _) = rest.split_once('"')?;
    Some(Path::new(manifest).with_file_name("src"))
}

fn declared_symbols(source: &Path) -> Result<Vec<String>> {
    let search = ["-rhoE", r"pub (fn|static( mut)?) \w+"];
    let declarations = run::quietly(program("grep").args(search).arg(source))?;
    let names: BTreeSet<_> = declarations.lines().filter_map(|it| it.rsplit(' ').next()).collect();
    Ok(names.into_iter().map(|name| format!("_{name}")).collect())
}

fn stub(framework: &str, symbols: &[String]) -> String {
    let symbols = symbols.join(", ");
    format!(
        "--- !tapi-tbd
tbd-version: 4
targets: [ arm64-macos ]
install-name: '/System/Library/Frameworks/{framework}.framework/Versions/A/{framework}'
exports:
  - targets: [ arm64-macos ]
    symbols: [ {symbols} ]
...
"
    )
}
