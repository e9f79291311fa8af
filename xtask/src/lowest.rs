//! `cargo xtask slow lowest`: builds an application outside the workspace with the lowest version
//! that we declare of each dependency, and runs it with each provider of rustls.

use std::collections::BTreeSet;

use crate::run::{self, Result, cargo, program, root};

const PACKAGES: &[&str] =
    &["redismutex", "redismutex-core", "redismutex-macros", "redismutex-tower"];
/// The features of the application.
const PROVIDERS: &[&str] = &["ring", "aws-lc-rs"];
const OPENSSL_ARGUMENTS: &str = "req -x509 -config /dev/null -nodes -subj /CN=localhost \
    -newkey ec -pkeyopt ec_paramgen_curve:P-256 -addext subjectAltName=IP:127.0.0.1 \
    -keyout key.pem -out certificate.pem";

pub(crate) fn command() -> Result {
    let dir = root().join("target/lowest");
    let metadata =
        run::quietly(cargo().args(["metadata", "--no-deps", "--format-version=1", "-q"]))?;
    let mut manifest = include_str!("lowest/manifest.toml").to_owned();
    for (name, version) in lowest_versions(&metadata)? {
        println!("  {name} {version}");
        manifest += &format!("{name} = {{ version = \"={version}\", default-features = false }}\n");
    }
    run::write(&dir.join("Cargo.toml"), manifest)?;
    run::write(&dir.join("src/main.rs"), include_str!("lowest/application.rs"))?;
    run::run(cargo().arg("generate-lockfile").current_dir(&dir))?;
    run::quietly(program("openssl").args(OPENSSL_ARGUMENTS.split(' ')).current_dir(&dir))?;
    PROVIDERS.iter().try_for_each(|provider| {
        run::run(cargo().args(["run", "--features", provider]).current_dir(&dir))
    })
}

/// The name and lowest version of each crate from the registry that [`PACKAGES`] depend on.
fn lowest_versions(metadata: &str) -> Result<BTreeSet<(&str, String)>> {
    let mut lowest = BTreeSet::new();
    let mut package = "";
    // In Cargo's JSON, the objects that begin with a name are a package and then its dependencies.
    for object in metadata.split("{\"name\":\"").skip(1) {
        let (name, fields) = object.split_once('"').unwrap_or_default();
        let field = |key| fields.split_once(&format!("\"{key}\":"))?.1.split(',').next();
        if fields.starts_with(",\"version\"") {
            package = name;
        } else if PACKAGES.contains(&package)
            && field("source") != Some("null")
            && field("kind") != Some("\"dev\"")
        {
            let version = field("req").and_then(|it| it.trim_matches('"').strip_prefix('^'));
            let version = version.ok_or(format!("{name} has no plain version to pin"))?;
            let zeros = ".0".repeat(2_usize.saturating_sub(version.matches('.').count()));
            lowest.insert((name, format!("{version}{zeros}")));
        }
    }
    if lowest.is_empty() {
        Err("found no dependency in Cargo's metadata".into())
    } else {
        Ok(lowest)
    }
}
