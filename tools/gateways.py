"""How scripts start gateways on loopback. For fleets in network namespaces, see sites/fleet.py.

A script in a folder below this one imports it after `sys.path.insert(0, str(Path(__file__).parents[1]))`.
"""

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


@contextmanager
def running(program: str | Path, folder: Path, *arguments: str | Path) -> Iterator[subprocess.Popen[bytes]]:
    """Runs `node` or `cluster start --in-process` with these arguments, and kills it at the end.

    `folder` is its working directory and its SENSORCTL_HOME. Its output is appended to the file `log` there.
    """
    command = [Path(program).resolve(), *arguments]
    environment = os.environ | {"SENSORCTL_HOME": str(folder)}
    with (
        (folder / "log").open("a") as log,
        subprocess.Popen(command, cwd=folder, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log) as process,
    ):
        try:
            yield process
        finally:
            process.kill()
