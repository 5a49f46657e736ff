"""Tries the description of the API: gateways answer as it says, and a client made from it works.

Needs the packages openapi-spec-validator, jsonschema, openapi-python-client and ruff, and the programs curl and openssl.
The ports from PORT to 199 after it must be free. SENSORCTL names the program to test.
"""

import json
import os
import re
import subprocess
import sys
import tempfile
import urllib.request
from pathlib import Path

from jsonschema import Draft202012Validator
from openapi_spec_validator import validate
from report import check, end

PORT = int(os.environ.get("PORT", "28900"))
API = f"http://127.0.0.1:{PORT + 101}"
# For the paths that need parameters.
QUERIES = {"/v1/overview/readings": "?at=1s", "/v1/rules/preview": "?sensor=temp"}


def answer(path):
    with urllib.request.urlopen(API + path, timeout=10) as said:
        return said.headers.get_content_type(), said.read()


def differs(described, path, operation):
    """Where an answer is not as described."""
    said = operation["responses"]["2XX"].get("content", {})
    kind, body = answer(path + QUERIES.get(path, ""))
    if not said:
        return []
    if kind not in said:
        return [f"{path} answers {kind}"]
    if kind != "application/json":
        return []
    schema = {"allOf": [said[kind]["schema"]], "components": described["components"]}
    found = Draft202012Validator(schema).iter_errors(json.loads(body))
    return [f"{path}: {error.json_path}: {error.message[:200]}" for error in found]


def answers_as_described(described):
    operations = {path: of_path["get"] for path, of_path in described["paths"].items() if "get" in of_path}
    # Streams do not end, and `/query` wants a statement.
    asked = [path for path in operations if "{" not in path and not path.endswith(("/watch", "/monitor", "/query"))]
    found = [error for path in asked for error in differs(described, path, operations[path])]
    check(f"{len(asked)} paths answer as described", len(asked) > 20 and not found, found[:5])


def manual_client(folder):
    """The manual's commands and its program work, over TLS, with a cluster from `init`."""
    home = folder / "closed"
    home.mkdir()
    env = {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}", "HOME": str(home), "SENSORCTL_HOME": str(home)}

    def run(*command, **more):
        return subprocess.run(command, env=env | more, cwd=folder, stdin=subprocess.DEVNULL, capture_output=True, text=True)

    manual = (Path(__file__).parents[2] / "src/docs/reference/http.md").read_text()
    manual = manual.partition("## A client in Python")[2].replace("192.0.2.11:7501", f"127.0.0.1:{PORT + 150}")
    (folder / "client.yml").write_text(re.search(r"```yaml\n(.*?)```", manual, re.DOTALL)[1])
    commands = [command for command in re.findall(r"^\$ (.*)", manual, re.MULTILINE) if not command.startswith("pip ")]
    program = re.search(r"```python\n(.*?)```", manual, re.DOTALL)[1]

    sensorctl = Path(os.environ["SENSORCTL"]).resolve()
    try:
        run(sensorctl, "init", "closed", "--name", "gw-1", "--address", "127.0.0.1", "--port", str(PORT + 50)).check_returncode()
        token = json.loads(run(sensorctl, "token", "write", "-o", "json").stdout)["token"]

        done = run("sh", "-ec", "\n".join(commands), SENSORCTL_TOKEN=token)
        said = done.stdout + done.stderr
        check("a Python client can be made", done.returncode == 0 and "WARNING" not in said, said[-1500:])
        done = run(sys.executable, "-c", program, SENSORCTL_TOKEN=token)
        check("and writes and reads over TLS", "gw-1 lobby/temp 21.5 °C" in done.stdout, done.stdout + done.stderr[-600:])
    finally:
        run(sensorctl, "cluster", "destroy", "--name", "closed", "--yes")


def every_operation(folder):
    done = subprocess.run([sys.executable, Path(__file__).with_name("check_client.py"), API], cwd=folder)
    check("and calls every operation", done.returncode == 0, "see above")


def main():
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        env = {"PATH": os.environ["PATH"], "HOME": name, "SENSORCTL_HOME": name}
        cluster = [os.environ["SENSORCTL"], "cluster"]
        start = [*cluster, "start", "--name", "api", "--base-port", str(PORT), "--open", "--detach"]
        done = subprocess.run(start, env=env, stdin=subprocess.DEVNULL, capture_output=True, text=True)
        if done.returncode:
            sys.exit(done.stderr)
        try:
            described = json.loads(answer("/v1/openapi.json")[1])
            validate(described)
            check("the description is valid OpenAPI", True)
            answers_as_described(described)
            manual_client(folder)
            every_operation(folder)
        finally:
            subprocess.run([*cluster, "destroy", "--name", "api", "--yes"], env=env, stdin=subprocess.DEVNULL, capture_output=True)
    end()


main()
