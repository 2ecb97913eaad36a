"""Writes the points at which a job keeps its state, and repeats its decisions; see gpu/model/onnx/job/keep.go."""

import json
import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import NamedTuple

from .._base.errors import InvalidInput
from .contract import KEEP_FILE, KEPT_DIRECTORY, KEPT_NAME_CHARACTERS, MAX_KEPT_NAME_BYTES, KeepPlan, KeepPoint
from .metrics import parse_line, weighted_sum


@dataclass(frozen=True)
class Point:
    """Keeps the state after a number of the job's samples, in place of any that the name has had.

    With a metric, the point counts only if its mean is the best so far for the name. The mean covers the samples from
    the position start up to the point that have the metric, and those of earlier jobs in sum and count.
    """

    name: str
    after: int
    metric: str = ""
    highest: bool = False
    start: int = 0
    sum: float = 0.0
    count: int = 0


@dataclass(frozen=True)
class Plan:
    """The points of a job, which may lie beyond its last sample, and the best means of earlier jobs by name."""

    points: Sequence[Point] = ()
    best: Mapping[str, float] = field(default_factory=dict)

    def encode(self) -> KeepPlan:
        """Returns the plan as data for JSON."""
        points = [
            KeepPoint(
                name=check_name(p.name),
                after=p.after,
                metric=p.metric,
                highest=p.highest,
                start=p.start,
                sum=repr(float(p.sum)),
                count=p.count,
            )
            for p in _in_order(self.points)
        ]
        return KeepPlan(points=points, best={name: repr(float(value)) for name, value in self.best.items()})

    @staticmethod
    def decode(data: KeepPlan) -> "Plan":
        """Undoes encode."""
        points = [
            Point(p["name"], p["after"], p["metric"], p["highest"], p["start"], float(p["sum"]), p["count"])
            for p in data["points"]
        ]
        return Plan(points, {name: float(value) for name, value in data["best"].items()})

    def write(self, directory: Path) -> dict[str, Path]:
        """Writes the plan unless it has no points, and returns the inputs to add to the job."""
        if not self.points:
            return {}
        (directory / KEEP_FILE).write_text(json.dumps(self.encode()))
        return {KEEP_FILE: directory / KEEP_FILE}


class Kept(NamedTuple):
    """A state that a job has kept after so many of its samples. A point without a metric has no mean."""

    after: int
    mean: float | None


def decide(plan: Plan, lines: Sequence[str]) -> tuple[dict[str, Kept], Plan]:
    """Returns the states that a job has kept, given the lines that it has printed, and the plan that continues it."""
    samples = [parse_line(line)[1] for line in lines] if any(p.metric for p in plan.points) else []
    kept: dict[str, Kept] = {}
    best, later = dict(plan.best), []
    for point in _in_order(plan.points):
        covered = samples[point.start : point.after] if point.metric else []
        total, count = weighted_sum(covered, point.metric, point.sum, point.count)
        if point.after > len(lines):
            start = max(point.start - len(lines), 0)
            later.append(replace(point, after=point.after - len(lines), start=start, sum=total, count=count))
        elif not point.metric:
            kept[point.name] = Kept(point.after, None)
        elif count and _improves(total / count, best.get(point.name), point.highest):
            best[point.name] = total / count
            kept[point.name] = Kept(point.after, total / count)
    return kept, Plan(later, best)


def prefix_of(name: str) -> str:
    """Returns the directory of a kept state among a task's outputs, with a slash at its end."""
    return f"{KEPT_DIRECTORY}/{check_name(name)}/"


def check_name(name: str) -> str:
    """Returns its argument, or raises InvalidInput if that cannot name a kept state."""
    if not 0 < len(name) <= MAX_KEPT_NAME_BYTES or name.strip(KEPT_NAME_CHARACTERS) or name[-1] in ". ":
        raise InvalidInput(
            f"{name!r} cannot name a checkpoint; use up to {MAX_KEPT_NAME_BYTES} letters, digits, hyphens and "
            "underscores, with spaces or dots between them"
        )
    return name


def _in_order(points: Sequence[Point]) -> list[Point]:
    return sorted(points, key=lambda point: point.after)


def _improves(mean: float, best: float | None, highest: bool) -> bool:
    if best is None:
        return not math.isnan(mean)
    return mean > best if highest else mean < best
