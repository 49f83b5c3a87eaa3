#!/usr/bin/env python3
"""Builds a statically linked program for this machine's processor, and packs it as an archive and as a wheel. Prints their paths.

Needs what `cargo build` needs, strip, and glibc 2.34 or later with its static libraries. The files have the date of
SOURCE_DATE_EPOCH, or else of the last commit.
"""

import argparse
import base64
import gzip
import hashlib
import io
import os
import platform
import subprocess
import tarfile
import tempfile
import time
import zipfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
SUMMARY = "Job queue server that keeps every confirmed job on disk"
RUNTIME = b"""==== The C and C++ libraries

This program contains the GNU C Library, under the GNU Lesser General Public License 2.1 or later, and GCC's runtime libraries, under
the GNU General Public License 3 with the GCC Runtime Library Exception. packaging/static/build.py in Plimsoll's source links it
with another version of them.
"""


def run(*command: str | Path) -> bytes:
    done = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE)
    if done.returncode != 0:
        raise SystemExit(f"{command[0]} failed with exit code {done.returncode}")
    return done.stdout


def build(profile: str, program: Path) -> None:
    # Only the last crate gets these flags, so an ordinary build and this one share all others. The ordinary program stays as it is.
    flags = ["-Ctarget-feature=+crt-static", f"-Clink-arg={ROOT}/packaging/static/resolver.c", f"--emit=link={program}"]
    run("cargo", "rustc", "--locked", "--profile", profile, "--package", "plimsoll-command", "--bin", "plimsoll", "--", *flags)
    run("strip", program)


def write_archive(path: Path, files: dict[str, bytes], date: int) -> None:
    with gzip.GzipFile(path, "wb", compresslevel=6, mtime=date) as packed, tarfile.open(fileobj=packed, mode="w") as archive:
        for name, content in files.items():
            entry = tarfile.TarInfo(f"{path.name.removesuffix('.tar.gz')}/{name}")
            entry.size, entry.mtime, entry.mode = len(content), date, 0o755 if name == "plimsoll" else 0o644
            archive.addfile(entry, io.BytesIO(content))


def write_wheel(directory: Path, version: str, program: bytes, licences: dict[str, bytes], date: int) -> Path:
    # It needs no C library of the system's, so it fits those with glibc and those with musl.
    platforms = [f"{kind}_{platform.machine()}" for kind in ("manylinux2014", "manylinux_2_17", "musllinux_1_1")]
    # 1.0.0-rc.1 is 1.0.0rc1 to Python.
    release, _, early = version.partition("-")
    version = release + early.replace("alpha", "a").replace("beta", "b").replace(".", "")
    info, script = f"plimsoll-{version}.dist-info", f"plimsoll-{version}.data/scripts/plimsoll"
    metadata = f"Metadata-Version: 2.4\nName: plimsoll\nVersion: {version}\nSummary: {SUMMARY}\n"
    wheel = "Wheel-Version: 1.0\nGenerator: plimsoll\nRoot-Is-Purelib: false\n"
    files = {
        script: program,
        **{f"{info}/licenses/{name}": text for name, text in licences.items()},
        f"{info}/METADATA": (metadata + "".join(f"License-File: {name}\n" for name in licences)).encode(),
        f"{info}/WHEEL": (wheel + "".join(f"Tag: py3-none-{name}\n" for name in platforms)).encode(),
    }
    record = ""
    for name, content in files.items():
        digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).decode().rstrip("=")
        record += f"{name},sha256={digest},{len(content)}\n"
    files[f"{info}/RECORD"] = f"{record}{info}/RECORD,,\n".encode()
    path = directory / f"plimsoll-{version}-py3-none-{'.'.join(platforms)}.whl"
    with zipfile.ZipFile(path, "w") as archive:
        for name, content in files.items():
            # The dates of a zip file begin in 1980.
            entry = zipfile.ZipInfo(name, max(time.gmtime(date)[:6], (1980, 1, 1, 0, 0, 0)))
            entry.external_attr = (0o100755 if name == script else 0o100644) << 16
            archive.writestr(entry, content, zipfile.ZIP_DEFLATED)
    return path


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=Path, help="where the two files go")
    parser.add_argument("--profile", default="release", help="Cargo's profile (release)")
    arguments = parser.parse_args()
    library, library_version = platform.libc_ver()
    if library != "glibc" or [int(part) for part in library_version.split(".")] < [2, 34]:
        raise SystemExit("build on a system with glibc 2.34 or later: with an older one, a static program cannot look up host names")
    arguments.directory.mkdir(parents=True, exist_ok=True)
    date = int(os.environ.get("SOURCE_DATE_EPOCH") or run("git", "log", "-1", "--format=%ct"))
    with tempfile.TemporaryDirectory(dir=arguments.directory.resolve()) as scratch:
        path = Path(scratch, "plimsoll")
        build(arguments.profile, path)
        program, version = path.read_bytes(), run(path, "--version").decode().split()[1]
    licences = {name: (ROOT / name).read_bytes() for name in ("LICENSE-APACHE", "LICENSE-MIT")}
    licences["LICENSE-OTHERS"] = run(ROOT / "packaging/crate-licences.sh") + RUNTIME
    archive = arguments.directory / f"plimsoll-{version}-linux-{platform.machine()}.tar.gz"
    write_archive(archive, {"plimsoll": program, **licences}, date)
    print(archive, write_wheel(arguments.directory, version, program, licences, date), sep="\n")


if __name__ == "__main__":
    main()
