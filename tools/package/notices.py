#!/usr/bin/env python3
"""Prints the licences of the libraries in the program, which their terms require in every package. Equal texts appear once."""

import json
import re
import subprocess
from collections import defaultdict
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TARGETS = ["x86_64-unknown-linux-gnu", "aarch64-unknown-linux-gnu", "armv7-unknown-linux-gnueabihf"]
LICENCE_FILE = re.compile(r"(?i)(un)?licen[cs]e|copying|copyright|notice")
# C code that a crate includes, with a licence of its own.
INCLUDED = {"libmimalloc-sys": "mimalloc/LICENSE", "ring": "third_party/*/LICENSE"}


def cargo(*words: str) -> str:
    return subprocess.run(["cargo", *words, "--locked"], cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout


def linked() -> set[tuple[str, str]]:
    """Names and versions of the crates in the program. Macros and build scripts leave none of their code in it."""
    targets = [f"--target={target}" for target in TARGETS]
    tree = cargo("tree", "--package=sensorctl", "--edges=normal,no-proc-macro", "--prefix=none", *targets)
    return set(re.findall(r"(?m)^(\S+) v(\S+)", tree))


def licence_texts(name: str, folder: Path) -> list[str]:
    files = [file for file in sorted(folder.iterdir()) if file.is_file() and LICENCE_FILE.match(file.name)]
    if name in INCLUDED:
        included = sorted(folder.glob(INCLUDED[name]))
        if not included:
            raise SystemExit(f"{name} has no {INCLUDED[name]}: correct INCLUDED in {__file__}")
        files += included
    return [file.read_text(encoding="utf-8", errors="replace").strip() for file in files]


def main() -> None:
    users: dict[str, list[str]] = defaultdict(list)
    users[(ROOT / "src/gateway/http/page/vendor/LICENSE").read_text().strip()].append("uPlot")
    wanted = linked()
    for package in json.loads(cargo("metadata", "--format-version=1"))["packages"]:
        name, version = package["name"], package["version"]
        if (name, version) not in wanted or package["source"] is None:
            continue
        declared = f"The crate has no licence file, and declares: {package['license']}. Source: {package['repository']}"
        for text in licence_texts(name, Path(package["manifest_path"]).parent) or [declared]:
            users[text].append(f"{name} {version}")
    print("\nThe program includes the following libraries. The source of each crate is in Rust's package registry.")
    for text, names in users.items():
        print(f"\n{'=' * 80}\n{', '.join(names)}\n{'=' * 80}\n\n{text}")


if __name__ == "__main__":
    main()
