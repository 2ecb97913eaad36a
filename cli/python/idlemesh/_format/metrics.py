"""Reads the lines that the graph runner prints for a training job; see wasm-examples/onnx/metrics.go."""

import json
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator

from .._base.errors import VerificationFailed
from .contract import TRAIN_PHASE, UPDATE_PHASE, VALIDATION_PHASE

VALIDATION_PREFIX = "val_"


def steps_of(lines: Iterable[str], holds_back: bool, is_complete: Callable[[], bool]) -> Iterator[dict[str, float]]:
    """Yields the metrics of each training step.

    With holds_back, a step waits until the next has ended, and gets the metrics of the updates and the means of the
    validation in between. A run that has neither needs no such delay. A validation at the end of the lines counts
    only if is_complete says that the run has not been cut short.
    """
    held: dict[str, float] | None = None
    validation: dict[str, list[float]] = defaultdict(list)
    for line in lines:
        phase, metrics = parse_line(line)
        if phase == VALIDATION_PHASE:
            for name, value in metrics.items():
                validation[name].append(value)
        elif phase == UPDATE_PHASE and held is not None:
            held |= metrics
        elif phase == TRAIN_PHASE:
            if held is not None:
                yield held | _means(validation)
            validation.clear()
            held = metrics if holds_back else None
            if not holds_back:
                yield metrics
    if held is not None:
        yield held | _means(validation) if validation and is_complete() else held


def by_name(steps: Iterable[dict[str, float]]) -> dict[str, list[float]]:
    series: dict[str, list[float]] = {}
    for metrics in steps:
        for name, value in metrics.items():
            series.setdefault(name, []).append(value)
    return series


def plain_sum(values: Iterable[float], total: float = 0.0) -> float:
    """Adds from left to right, as the runner does. The built-in sum compensates for rounding."""
    for value in values:
        total += value
    return total


def _means(series: dict[str, list[float]]) -> dict[str, float]:
    return {name: plain_sum(values) / len(values) for name, values in series.items()}


def parse_line(line: str) -> tuple[str, dict[str, float]]:
    """Returns a sample's phase and its metrics."""
    try:
        ((phase, metrics),) = json.loads(line).items()
        return phase, {name: float(value) for name, value in metrics.items()}
    except (ValueError, TypeError, AttributeError, OverflowError, RecursionError):
        raise VerificationFailed(f"the job has printed {line[:80]!r}, which is not a step's metrics") from None
