"""The alarms that the manual prints, with a shorter `for` for limits, and copies of them for other places."""

import json
import re
import tomllib
from pathlib import Path

from truth import FOR, Json

PAGE = Path(__file__).resolve().parents[2] / "src/docs/alarms.md"


def read() -> list[Json]:
    blocks = re.findall(r"```toml\n(.*?)```", PAGE.read_text("utf-8"), re.DOTALL)
    rules = [rule for block in blocks for rule in tomllib.loads(block).get("alarm", [])]
    return [rule | {"for": f"{FOR}s"} if "for" in rule and "gateway" not in rule else rule for rule in rules]


# The judges know no true cause for `disagree`, so that rule is not played.
COLD_STORE, FREEZER, *OF_GATEWAYS = (rule for rule in read() if rule.get("when") != "disagree")


def immediate(name: str, sensor: str) -> Json:
    """The freezer's rule for another sensor."""
    return FREEZER | {"name": name, "sensor": sensor}


def delayed(name: str, sensor: str = "", **limits: float) -> Json:
    """The cold store's rule with other limits, for a sensor or else for the room of that name."""
    rest = {key: value for key, value in COLD_STORE.items() if key not in ("group", "quantity", "above", "until")}
    subject = {"sensor": sensor} if sensor else {"group": name, "quantity": "temperature"}
    return {**rest, "name": name, **subject, **limits}


def table(kind: str, keys: Json) -> str:
    return f"[[{kind}]]\n" + "".join(f"{key} = {json.dumps(value)}\n" for key, value in keys.items())
