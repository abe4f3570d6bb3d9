"""Finds the last release in the git history, and builds it once below target/releases/.

- The build has its own cargo directory, so it leaves that of the working copy valid.
- It has no Kafka and no Kubernetes client, which no case runs and which take most of the time.
"""

import fcntl
import os
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
LIST = Path(__file__).with_name("releases.txt")
TARGET = (ROOT / os.environ.get("CARGO_TARGET_DIR", "target")).resolve()
BUILDS = TARGET / "releases"


class ReleaseError(Exception):
    """The release cannot be found or built."""


@dataclass(frozen=True)
class Release:
    commit: str

    @property
    def name(self) -> str:
        return self.commit[:8]

    @property
    def folder(self) -> Path:
        return BUILDS / self.name

    @property
    def binary(self) -> Path:
        return self.folder / "mcpp"

    @property
    def source(self) -> Path:
        return self.folder / "source"


def git(*arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(["git", "-C", str(ROOT), *arguments], capture_output=True, text=True, check=False)


def last() -> Release:
    revision = LIST.read_text().splitlines()[-1].split()[0]

    found = git("rev-parse", "--verify", "--quiet", "--end-of-options", revision + "^{commit}")
    if found.returncode == 0:
        return Release(found.stdout.strip())

    shallow = git("rev-parse", "--is-shallow-repository")
    if shallow.returncode != 0:
        raise ReleaseError(f"cannot read the git history of {ROOT}: {shallow.stderr.strip()}; run this in a git clone")
    if shallow.stdout.strip() == "true":
        raise ReleaseError(f"cannot find commit {revision} in this shallow clone; run `git fetch --unshallow`")
    raise ReleaseError(f"cannot find commit {revision}; run `git fetch`, or correct {LIST.relative_to(ROOT)}")


def build(release: Release) -> None:
    """Builds the release's binary, unless an earlier run has."""
    if release.binary.exists():
        return

    BUILDS.mkdir(parents=True, exist_ok=True)
    with (BUILDS / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if release.binary.exists():
            return

        print(f"compare: building {release.name} once, in {BUILDS}", file=sys.stderr)
        export_source(release)

        # All commits of one version are the same package to cargo, which would tell them apart only by file times.
        cargo(release, "clean", "--locked", "--package", "mcpp")
        cargo(release, "build", "--locked", "--no-default-features", "--bin", "mcpp")

        (BUILDS / "cargo/debug/mcpp").rename(release.binary)


def export_source(release: Release) -> None:
    shutil.rmtree(release.source, ignore_errors=True)
    release.source.mkdir(parents=True)

    archive = release.source.with_suffix(".tar")
    exported = git("archive", "--output", str(archive), release.commit)
    if exported.returncode != 0:
        raise ReleaseError(f"cannot export {release.name}: {exported.stderr.strip()}; run `git fetch`")

    subprocess.run(["tar", "-xf", archive, "-C", release.source], check=True)
    archive.unlink()


def cargo(release: Release, *arguments: str) -> None:
    environment = dict(os.environ)
    environment["CARGO_TARGET_DIR"] = str(BUILDS / "cargo")
    environment["CARGO_INCREMENTAL"] = "0"
    # Otherwise `--version` would name the commit of the working copy, which lies around the source.
    environment["GIT_CEILING_DIRECTORIES"] = str(BUILDS)
    environment.pop("RUSTC_WORKSPACE_WRAPPER", None)

    status = subprocess.run(["cargo", *arguments], cwd=release.source, env=environment, check=False).returncode
    if status != 0:
        raise ReleaseError(f"cannot build {release.name}: cargo exited with {status}; see its messages above")
