"""Compares what the user has got with the truth, and notes each fault."""

from __future__ import annotations

import itertools
import re
from datetime import datetime

from home import Site
from truth import (
    FOR,
    GATEWAYS,
    HEARTBEAT_GAP,
    SLACK,
    Json,
    Place,
    Series,
)

ALL_CLEARS_SENT = 3  # in an hour; the next one waits for longer than a run lasts
MEASUREMENT = re.compile(
    r"(?!.*(^sensorctl/|discovery|config|/id$|ts$)).*(temp|/t[cf]$|humid|batter|linkquality|energy|online|cpu|memory)", re.I
)


def judge_present(site: Site) -> None:
    for gateway in GATEWAYS:
        if (
            site.cli(gateway, "wait", "healthy", "--timeout", "15").returncode
            and (done := site.cli(gateway, "status")).returncode
        ):
            last_line = (done.stdout + done.stderr).strip().split("\n")[-1]
            site.faults.append(("unhealthy", site.now(), f"`status` ends with {done.returncode}: {last_line}"))
            break
    junk = sorted({row["channel"] for row in site.ask("gw-1", "get", "**") if not MEASUREMENT.match(row["channel"])})
    for device, group in itertools.groupby(junk, lambda channel: channel.split("/")[0]):
        site.faults.append(("junk", site.now(), f"{len(own := list(group))} channels of {device}, such as {own[0]}"))


def judge_past(site: Site) -> None:
    begin, end, outage = (
        -site.zero % 60,
        site.length - 15 - (site.zero + site.length - 15) % 60,
        "reboot|restart|failed-polls",
    )  # whole minutes

    def rows(*words: str) -> Series:
        found = site.ask(site.rng.choice(GATEWAYS), *words, "--since", site.stamp(begin), "--until", site.stamp(end))
        return [
            (datetime.fromisoformat(row["time"].replace("Z", "+00:00")).timestamp() - site.zero, row["value"])
            for row in found
            if row.get("value") is not None and row.get("unit") in ("°C", None)
        ]

    def report(what: str, wrong: Series) -> None:
        site.faults += [("answers", at, f"{what}: {len(wrong)}, the first is {value:.2f} °C") for at, value in wrong[:1]]

    for s in site.sensors:
        stored, means = rows("get", s.pattern), rows("get", s.pattern, "--every", "1m")
        # What is sent while a program is away may be lost, unless the logger was told that it is stored.
        due = [
            (t, v) for t, v in s.sent if begin <= t < end - 10 and (s.make == "logger" or not site.during(outage, t - 20, t + 3))
        ]
        report(
            f"readings missing in {s.pattern}", [(t, v) for t, v in due if not any(v == w and -2 < u - t < 30 for u, w in stored)]
        )
        report(f"readings without a mean in {s.pattern}", [(t, v) for t, v in due if not any(-10 < t - u < 62 for u, _ in means)])
        report(
            f"rows of {s.pattern} that were not measured",
            [(u, w) for u, w in stored if w not in s.held(u - 45, u + 3) + [v for t, v in s.sent if -2 < u - t < 45]],
        )
        for at, mean in means:  # The more a value moves, the more a delay matters.
            truth, near = sum(s.held(at + 1, at + 61)) / 60, s.held(at - 45, at + 62)
            if abs(mean - truth) > 0.2 + (max(near) - min(near)) / (1 if site.during(outage, at - 30, at + 60) else 8):
                site.faults.append(("answers", at, f"a minute's mean of {s.pattern} is {mean:.2f} °C, and in truth {truth:.2f}"))
        if s.make == "logger":
            lines = [
                line for path, _, text in site.received if path == "/write" for line in text.splitlines() if s.pattern in line
            ]
            seconds = {int(line.split()[-1][:10]) - site.zero for line in lines}
            report(f"readings of {s.pattern} missing in the database", [(t, v) for t, v in due if t not in seconds])


def judge_alarms(site: Site) -> None:
    messages, told, last = (
        site.messages(),
        dict[tuple[str, float], Json](),
        dict[str, Json](),
    )  # first of a spell; last of a subject
    for message in messages:
        at, place, before, why = message["at"], site.places.get(message["name"]), last.get(message["key"], {}), ""
        if not (is_past := message.get("ended") == "past"):
            last[message["key"]] = message
        may_repeat = before and site.during(
            "reboot", before["at"] - 5, before["at"] + 5
        )  # Its sender may not know that it has arrived.
        if message["state"] == "over" and not message.get("ended"):
            if before.get("state") != "ringing" and not may_repeat:
                why = "an all-clear without an alarm"
            elif place and all(
                place.sign * (place.temperature(at - ago) - place.until) > 0 for ago in range(int(FOR + place.lateness))
            ):
                why = f"an all-clear at {place.temperature(at):.1f} °C"
        elif message["state"] == "ringing" or is_past:
            # Any cause may ring during an excursion or a hover. The limit may be named a minute later, by a logger twice.
            is_named = place and (message["cause"], message.get("limit")) == (place.cause, place.limit)
            spells = (
                [
                    s
                    for s in place.spells
                    if s.kind in ("excursion", "hover", "wobble")
                    and s.begin < at < s.end + place.lateness + (SLACK if is_named else 10)
                ]
                if place
                else []
            )
            if not place or not spells:
                is_lost = (message["cause"], message.get("gateway")) == ("lost", "gw-1") and site.during("long", at - 10, at)
                why = "" if is_lost else "no cause for"
            elif place.name == "crate" and not (is_past and "duration unknown" in message["text"]):
                why = "a queued value has a certain time"
            elif place.name in ("larder", "vat") and is_past:
                why = "an excursion that rings is called past"
            elif is_named and not was_measured(site, place, message["value"]):
                why = "a value that no sensor has shown"
            elif (
                is_named
                and (place.lateness or not is_past)
                and told.setdefault((place.name, spells[-1].begin), message) is not message
            ):
                why = "" if place.lateness or may_repeat or spells[-1].kind == "wobble" else "sent again"
        site.faults += [("false", at, f"{why}: {message['text']}")] if why else []
    for name, place in site.places.items():
        clears = [m["at"] for m in messages if m["name"] == name and m["state"] == "over" and not m.get("ended")]
        for spell in place.spells:
            first, what = (
                told.get((place.name, spell.begin)),
                f"{name} was {place.cause} {place.limit} °C until about {spell.end - 10:.0f} s",
            )
            if not first and spell.kind in ("excursion", "wobble"):
                site.faults.append(("missed", spell.begin, f"{what}, and no firing message names the limit"))
            elif (
                first
                and first["state"] == "ringing"
                and sum(at < spell.end for at in clears) < ALL_CLEARS_SENT
                and not any(first["at"] < at < spell.end + place.lateness + SLACK for at in clears)
            ):
                site.faults.append(("missed", spell.end, f"{what}, and no all-clear follows"))


def judge_backtest(site: Site) -> None:
    """For readings that have their own times, the excursions sent are those that `alarms try` lists."""

    def seconds(stamp: str | None) -> float:
        return datetime.fromisoformat(stamp.replace("Z", "+00:00")).timestamp() - site.zero if stamp else site.now()

    def overlaps(period: tuple[float, float], others: list[tuple[float, float]]) -> bool:
        return any(begin <= period[1] and period[0] <= end for begin, end in others)

    rows = site.ask("gw-1", "alarms", "try", "--since", site.stamp(0))
    for name, place in site.places.items():
        if any(sensor.place is place and sensor.make not in ("zigbee", "logger") for sensor in site.sensors):
            continue
        listed = [(seconds(r["start"]), seconds(r["until"])) for r in rows if (r["alarm"], r["cause"]) == (name, place.cause)]
        sent = [
            (seconds(m["since"]), seconds(m["over"]) if m["over"] else m["at"])
            for m in site.messages()
            if (m["name"], m["cause"]) == (name, place.cause)
        ]

        for period in listed:
            if not overlaps(period, sent):
                site.faults.append(("missed", period[0], f"`alarms try` lists an excursion of {name} that was not sent"))
        for period in sent:
            if not overlaps(period, listed):
                site.faults.append(("false", period[0], f"`alarms try` lacks an excursion of {name} that was sent"))


def was_measured(site: Site, place: Place, value: float) -> bool:
    """Whether a value is a reading of a place, or can be an estimate of sensors that agree."""
    values = [v for sensor in site.sensors if sensor.place is place for _, v in sensor.sent]
    return value in values or "group" in place.rule and place.apart < 1 and min(values) <= value <= max(values)


def judge_volume(site: Site) -> None:
    for name, place in site.places.items():
        for spell in place.spells:
            count = sum(m["name"] == name and spell.begin < m["at"] < spell.end + SLACK for m in site.messages())
            if count > 10:
                site.faults.append(("flood", spell.begin, f"{count} messages about one {spell.kind} of {name}"))
    for m in site.messages("/manager"):
        if m["name"] in site.places and m["state"] == "ringing" and not site.during("receiver-away", m["at"] - SLACK, m["at"]):
            site.faults.append(("false", m["at"], f"an early escalation: {m['text']}"))


def judge_heartbeat(site: Site) -> None:
    for begin, end in itertools.pairwise([0, *(at for path, at, _ in site.received if path == "/beat" and at > 0), site.now()]):
        if end - begin > HEARTBEAT_GAP + SLACK * site.during("receiver-away", begin - 10, end):
            site.faults.append(("heartbeat", begin, f"none for {end - begin:.0f} s"))
