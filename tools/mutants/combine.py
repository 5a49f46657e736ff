"""Puts many mutants into one copy of the source, each behind a switch, so that one build serves all.

A mutant may change only the bodies of functions. Each function that it changes gets the changed body as an early return.
"""

import re
import shutil
import subprocess
import tempfile
from collections import defaultdict
from pathlib import Path

# rustfmt ends a function with a brace that is indented like its first line.
FUNCTION = re.compile(r"^(?P<indent> *)(?:pub(?:\([\w: ]+\))? )?fn [^{};]*\{\n(?P<body>.*?)^(?P=indent)\}\n", re.M | re.S)


class PatchError(Exception):
    """A patch cannot be turned into a switch."""


def split(source: str) -> list[str]:
    """The text between the bodies of functions at the even positions, and the bodies at the odd ones."""
    parts, end = [], 0
    for function in FUNCTION.finditer(source):
        parts += [source[end : function.start("body")], function["body"]]
        end = function.end("body")
    return [*parts, source[end:]]


def changed_bodies(root: Path, patch: Path) -> list[tuple[str, int, str]]:
    """The file, the position in `split` and the new text of each body that a patch changes."""
    files = re.findall(r"^\+\+\+ b/(\S+)", patch.read_text(), re.M)
    changes = []
    with tempfile.TemporaryDirectory() as folder:
        for file in files:
            Path(folder, file).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(root / file, Path(folder, file))
        if subprocess.run(["git", "apply", patch], cwd=folder, capture_output=True).returncode:
            raise PatchError(f"{patch.name} does not apply: correct it")
        for file in files:
            before, after = split((root / file).read_text()), split(Path(folder, file).read_text())
            if before[::2] != after[::2]:
                raise PatchError(f"{patch.name} changes more than the bodies of functions in {file}")
            changes += [(file, at, after[at]) for at in range(1, len(before), 2) if before[at] != after[at]]
    return changes


def switched_sources(root: Path, patches: list[Path]) -> dict[str, str]:
    """The new text of each file. The environment variable SWITCH selects a patch by its position, counted from 1."""
    returns: dict[str, dict[int, str]] = defaultdict(lambda: defaultdict(str))
    for number, patch in enumerate(patches, 1):
        for file, at, body in changed_bodies(root, patch):
            returns[file][at] += f"if crate::switches::on({number}) {{ return {{\n{body}}}; }}\n"
    sources = {}
    for file, inserted in returns.items():
        sources[file] = "".join(inserted[at] + part for at, part in enumerate(split((root / file).read_text())))
    sources["src/core/lib.rs"] = (root / "src/core/lib.rs").read_text() + "mod switches;\n"
    sources["src/core/switches.rs"] = (root / "tools/mutants/switches.rs").read_text()
    return sources
