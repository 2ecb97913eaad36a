"""Reads the lines that the graph runner prints for a training job; see wasm-examples/onnx/metrics.go."""

import json
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator

from .._base.errors import VerificationFailed

VALIDATION_PREFIX = "val_"


def steps_of(lines: Iterable[str], validates: bool, is_complete: Callable[[], bool]) -> Iterator[dict[str, float]]:
    """Yields the metrics of each training step. The last step before a validation also has that one's means.

    If a run validates, a step is therefore held back until the next has ended. A validation at the end of the lines
    counts only if is_complete says that the run has not been cut short.
    """
    held: dict[str, float] | None = None
    validation: dict[str, list[float]] = defaultdict(list)
    for line in lines:
        phase, metrics = _parse(line)
        if phase == "validation":
            for name, value in metrics.items():
                validation[name].append(value)
        elif phase == "train":
            if held is not None:
                yield held | _means(validation)
            validation.clear()
            held = metrics if validates else None
            if not validates:
                yield metrics
    if held is not None:
        yield held | _means(validation) if validation and is_complete() else held


def by_name(steps: Iterable[dict[str, float]]) -> dict[str, list[float]]:
    series: dict[str, list[float]] = {}
    for metrics in steps:
        for name, value in metrics.items():
            series.setdefault(name, []).append(value)
    return series


def _means(series: dict[str, list[float]]) -> dict[str, float]:
    return {name: sum(values) / len(values) for name, values in series.items()}


def _parse(line: str) -> tuple[str, dict[str, float]]:
    try:
        ((phase, metrics),) = json.loads(line).items()
        return phase, {name: float(value) for name, value in metrics.items()}
    except (ValueError, TypeError, AttributeError):
        raise VerificationFailed(f"the job has printed {line[:80]!r}, which is not a step's metrics") from None
