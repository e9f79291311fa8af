//! Builds and smoke-tests the container image of the command line.

use crate::run::{Result, on_path, program, quietly, run};

const RECIPE: &str = "deploy/Containerfile";
const IMAGE: &str = "redismutex";
const BUILDERS: [&str; 3] = ["docker", "podman", "buildah"];

/// Builds the image from the program in `dir`, with the first builder that works.
pub(crate) fn build(dir: &str) -> Result {
    let Some(builder) = BUILDERS.into_iter().find(|name| works(name)) else {
        println!("no image: neither {} works here", BUILDERS.join(" nor "));
        return Ok(());
    };
    let call = |words: &[&str]| quietly(program(builder).args(words));
    run(program(builder).args(["build", "-f", RECIPE, "-t", IMAGE, dir]))?;
    let said = if builder == "buildah" {
        let container = call(&["from", IMAGE])?;
        let container = container.trim();
        // chroot isolation needs no container runtime.
        let alone = ["run", "--isolation", "chroot", container, "--", "redismutex", "--version"];
        let said = call(&alone);
        call(&["rm", container])?;
        said
    } else {
        call(&["run", "--rm", IMAGE, "--version"])
    };
    println!("the image {IMAGE}, made with {builder}, has {}", said?.trim());
    Ok(())
}

/// Whether the builder is usable. A Docker client may be installed without its engine.
fn works(builder: &str) -> bool {
    on_path(builder).is_some() && quietly(program(builder).arg("info")).is_ok()
}
