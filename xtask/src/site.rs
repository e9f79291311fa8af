//! `cargo xtask site`: the documents as a searchable site in `target/site`.

mod links;
mod pages;

use std::fs;
use std::path::Path;

pub(crate) use links::anchors;

use crate::check::tree;
use crate::run::{self, Result, WORKSPACE, cargo, program, read, root, write};

/// The static site generator. It has wheels, and installs in seconds.
const GENERATOR: &str = "zensical==0.1.9";

/// Builds the site. A broken link or anchor fails the build.
pub(crate) fn command() -> Result {
    let input = root().join("target/site-input");
    // Start with an empty directory, so that deleted pages leave the site.
    let _ = fs::remove_dir_all(&input);
    for page in pages::all(&root())? {
        write(&input.join("docs").join(&page.place), page.content)?;
    }
    write(&input.join("zensical.toml"), read(&root().join("docs/zensical.toml"))?)?;
    let config = input.join("zensical.toml");
    run::run(program(generator()?).args(["build", "--strict", "--clean", "-f"]).arg(config))?;
    // Move the result into place, because the generator can only write next to its input.
    let site = root().join("target/site");
    let _ = fs::remove_dir_all(&site);
    fs::rename(input.join("site"), &site).map_err(|error| error.to_string())?;
    rustdoc(&site.join(pages::RUSTDOC))?;
    check_html(&site)?;
    println!("target/site/index.html");
    Ok(())
}

/// Documents the published crates in `to`. Every other target has `doc = false`, because selecting
/// packages would change the features, and Cargo could not reuse the work of `cargo xtask check`.
fn rustdoc(to: &Path) -> Result {
    let made = run::built()?.join("doc");
    // Rustdoc's search and its list of crates cover everything that is in the directory.
    let _ = fs::remove_dir_all(&made);
    let mut doc = cargo();
    doc.args(["doc", "--quiet", "--no-deps", "--features=redismutex/testing"])
        .args(WORKSPACE.split(' '));
    run::run(doc.env("RUSTDOCFLAGS", "-D warnings"))?;
    tree::files(&made).iter().try_for_each(|file| write(&to.join(file), read(&made.join(file))?))
}

/// Fails if the finished site links to a file of this machine, or to a missing page of rustdoc.
fn check_html(site: &Path) -> Result {
    for page in tree::files(site).iter().filter(|file| file.extension() == Some("html".as_ref())) {
        let html = run::read_text(&site.join(page))?;
        let is_dead = |target: &&str| {
            let rustdoc = target.trim_start_matches("../").split('#').next().unwrap_or_default();
            target.starts_with("file:")
                || rustdoc.starts_with(pages::RUSTDOC) && !site.join(rustdoc).is_file()
        };
        let mut targets = html.split("href=\"").skip(1).filter_map(|rest| rest.split('"').next());
        if let Some(target) = targets.find(is_dead) {
            return Err(format!("{} has a dead link: {target}", page.display()));
        }
    }
    Ok(())
}

/// Checks the links between the documents, without the generator.
pub(crate) fn check_links() -> Result {
    pages::all(&root()).map(drop)
}

/// The generator's executable, installed if it is missing or has another version.
fn generator() -> Result<std::path::PathBuf> {
    let venv = root().join("target/site-venv");
    let stamp = venv.join("installed.txt");
    if fs::read_to_string(&stamp).is_ok_and(|installed| installed == GENERATOR) {
        return Ok(venv.join("bin/zensical"));
    }
    println!("  installing {GENERATOR}");
    run::quietly(program("python3").args(["-m", "venv", "--clear"]).arg(&venv))?;
    let mut pip = program(venv.join("bin/pip"));
    pip.args(["install", "--quiet", "--disable-pip-version-check", "--no-compile"]);
    run::quietly(pip.arg(GENERATOR))?;
    write(&stamp, GENERATOR)?;
    Ok(venv.join("bin/zensical"))
}
