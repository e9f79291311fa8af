//! Writes a copy of the core with every source mutant behind a switch, so that one build serves all
//! mutants.

use crate::mutant::{Edit, MutationSite};
use crate::mutants::mutants;
use std::path::Path;
use std::{fs, io};

/// The environment variable that enables one mutant, by its index in [`mutants`].
pub(crate) const SWITCH: &str = "REDISMUTEX_MUTANT";

const IS_MUTANT: &str = "
/// Whether this mutant is switched on.
pub fn is_mutant(number: usize) -> bool {
    static ON: std::sync::OnceLock<Option<usize>> = std::sync::OnceLock::new();
    *ON.get_or_init(|| std::env::var(\"REDISMUTEX_MUTANT\").ok()?.parse().ok()) == Some(number)
}
";

/// Writes a workspace of the core, the testkit and the simulation to `to`.
///
/// # Errors
/// An I/O error, or a mutant no longer fits the source.
pub fn write_copy(to: &Path) -> io::Result<()> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let manifest = fs::read_to_string(root.join("Cargo.toml"))?;
    let members = manifest.lines().find(|line| line.starts_with("members = "));
    let members = members.ok_or_else(|| io::Error::other("Cargo.toml lists no members"))?;
    write(&to.join("Cargo.toml"), &manifest.replace(members, r#"members = ["crates/*"]"#))?;
    write(&to.join("Cargo.lock"), &fs::read_to_string(root.join("Cargo.lock"))?)?;
    for name in ["redismutex-core", "testkit", "simulation"] {
        copy(&root.join("crates").join(name), &to.join("crates").join(name))?;
    }
    // An example of the testkit uses the library, which the copy does not have.
    remove_dependency(&to.join("crates/testkit/Cargo.toml"), "redismutex")?;
    copy(&root.join("compat/scripts"), &to.join("compat/scripts"))?;
    let core = to.join("crates/redismutex-core/src");
    for (number, mutant) in mutants().enumerate() {
        mutant.check().map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))?;
        let MutationSite::Source(Edit { file, from, to, .. }) = mutant.place else { continue };
        let text = fs::read_to_string(core.join(file))?;
        // The comment names the mutant in an error of the compiler.
        let switch = format!("crate::is_mutant({number} /* {} */)", mutant.name);
        let both = format!("(if {switch} {{ {to} }} else {{ {from} }})");
        write(&core.join(file), &text.replace(from, &both))?;
    }
    let library = core.join("lib.rs");
    let text = fs::read_to_string(&library)? + IS_MUTANT;
    write(&library, &text)
}

fn remove_dependency(manifest: &Path, name: &str) -> io::Result<()> {
    let text = fs::read_to_string(manifest)?;
    let is_other = |line: &&str| !line.starts_with(&format!("{name} = "));
    write(manifest, &text.split_inclusive('\n').filter(is_other).collect::<String>())
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    // A file that was renamed since the last copy would clash with its successor.
    for old in fs::read_dir(to).into_iter().flatten().flatten() {
        if !from.join(old.file_name()).exists() {
            fs::remove_file(old.path()).or_else(|_| fs::remove_dir_all(old.path()))?;
        }
    }
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if entry.file_type()?.is_dir() {
            copy(&from, &to)?;
        } else {
            write(&to, &fs::read_to_string(from)?)?;
        }
    }
    Ok(())
}

/// Skips an unchanged file, so that Cargo does not rebuild it.
fn write(to: &Path, text: &str) -> io::Result<()> {
    if fs::read_to_string(to).is_ok_and(|before| before == text) {
        return Ok(());
    }
    fs::create_dir_all(to.parent().unwrap_or(to))?;
    fs::write(to, text)
}
