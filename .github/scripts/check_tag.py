"""Fails unless the checkout in the current directory may be published under the given tag."""

import re
import sys
from pathlib import Path


def field(manifest: str, name: str) -> str:
    """A field of `[workspace.package]`. Python 3.9 has no reader for TOML."""
    package = manifest.partition("[workspace.package]")[2].partition("\n[")[0]
    found = re.search(rf'^{name} = "(.*)"$', package, re.MULTILINE)
    return found[1] if found else ""


def main(tag: str) -> None:
    manifest = Path("Cargo.toml").read_text(encoding="utf-8")
    version = field(manifest, "version")
    if tag != f"v{version}":
        sys.exit(f"the tag is {tag}, but the version in Cargo.toml is {version}: correct one of them")
    if not field(manifest, "repository"):
        sys.exit("`repository` in Cargo.toml is empty: set it, as CONTRIBUTING.md says under Releases")


if __name__ == "__main__":
    main(sys.argv[1])
