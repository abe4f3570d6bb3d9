"""The builds that .ci/run has no time for."""

import os
import subprocess
import sys
import tarfile
import tomllib

from harness import ROOT, TOOLS, Case, run


def build(*command: object, **variables: str) -> None:
    """Runs a command in the checkout, without a time limit."""
    words = [str(word) for word in command]
    done = subprocess.run(words, cwd=ROOT, env=os.environ | variables, capture_output=True, text=True, check=False)
    if done.returncode != 0 or "\nwarning: `mcpp`" in done.stderr:
        raise AssertionError(f"{' '.join(words)} exited with {done.returncode}:\n{done.stderr}")


class Builds(Case):
    def test_rustdoc_has_no_warning(self) -> None:
        flags = "-D warnings -A rustdoc::private-intra-doc-links"
        # --examples selects no target, but enables the features that the tests' dependencies add to shared crates.
        for target in ("--lib", "--bins"):
            build("cargo", "doc", "--locked", "--no-deps", "--document-private-items", target, "--examples", RUSTDOCFLAGS=flags)

    def test_the_crate_file_compiles_without_kafka(self) -> None:
        version = tomllib.loads((ROOT / "Cargo.toml").read_text())["package"]["version"]
        build("cargo", "package", "--locked", "--allow-dirty", "--no-verify", "--target-dir", self.dir)
        with tarfile.open(self.dir / f"package/mcpp-{version}.crate") as crate:
            crate.extractall(self.dir)
        manifest = self.dir / f"mcpp-{version}/Cargo.toml"
        target = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")
        build("cargo", "check", "--locked", "--no-default-features", "--manifest-path", manifest, "--target-dir", target)

    def test_the_source_type_checks_for_macos(self) -> None:
        """Linking would need Apple's SDK."""
        rust, zig, target = TOOLS / "macos-rust", TOOLS / "zig", "aarch64-apple-darwin"
        if not (rust / "bin/cargo").exists():
            packages = ("rust=1.96", f"rust-std-{target}=1.96")
            run("micromamba", "create", "--quiet", "--yes", "--prefix", rust, "--channel", "conda-forge", *packages)
        if not (zig / "bin/cargo-zigbuild").exists():
            run(sys.executable, "-m", "venv", zig)
            run(zig / "bin/pip", "install", "--quiet", "ziglang", "cargo-zigbuild")
        build(
            *(zig / "bin/cargo-zigbuild", "check", "--locked", "--no-default-features", "--target", target),
            # conda-forge's compiler may be older than the one that the package asks for.
            "--ignore-rust-version",
            PATH=f"{rust}/bin:{zig}/bin:{os.environ['PATH']}",
            CARGO_TARGET_DIR=str(TOOLS / "macos-target"),
        )
