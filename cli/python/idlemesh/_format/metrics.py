"""Reads the lines that the graph runner prints for a training job; see wasm-examples/onnx/metrics.go."""

import json
from collections.abc import Callable, Iterable, Iterator, Sequence

from .._base.errors import VerificationFailed
from .contract import BATCH_SIZE_METRIC, TRAIN_PHASE, UPDATE_PHASE, VALIDATION_PHASE

VALIDATION_PREFIX = "val_"


def steps_of(lines: Iterable[str], holds_back: bool, is_complete: Callable[[], bool]) -> Iterator[dict[str, float]]:
    """Yields the metrics of each training step.

    With holds_back, a step waits until the next has ended, and gets the metrics of the updates and the means of the
    validation in between. A run that has neither needs no such delay. A validation at the end of the lines counts
    only if is_complete says that the run has not been cut short.
    """
    held: dict[str, float] | None = None
    validation: list[dict[str, float]] = []
    for line in lines:
        phase, metrics = parse_line(line)
        if phase == VALIDATION_PHASE:
            validation.append(metrics)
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


def weighted_sum(samples: Iterable[dict[str, float]], name: str, total: float = 0, count: int = 0) -> tuple[float, int]:
    """Continues the sum of a metric, weighted by the sizes of the batches, and the sum of those sizes.

    It adds from left to right, as the runner does. The built-in sum would compensate for rounding.
    """
    for metrics in samples:
        if name in metrics:
            size = int(metrics.get(BATCH_SIZE_METRIC, 1))
            total += size * metrics[name]
            count += size
    return total, count


def _means(samples: Sequence[dict[str, float]]) -> dict[str, float]:
    names = dict.fromkeys(name for metrics in samples for name in metrics if name != BATCH_SIZE_METRIC)
    sums = {name: weighted_sum(samples, name) for name in names}
    return {name: total / count for name, (total, count) in sums.items()}


def parse_line(line: str) -> tuple[str, dict[str, float]]:
    """Returns a sample's phase and its metrics."""
    try:
        ((phase, metrics),) = json.loads(line).items()
        return phase, {name: float(value) for name, value in metrics.items()}
    except (ValueError, TypeError, AttributeError, OverflowError, RecursionError):
        raise VerificationFailed(f"the job has printed {line[:80]!r}, which is not a step's metrics") from None
