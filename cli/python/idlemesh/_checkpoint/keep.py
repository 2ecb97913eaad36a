"""Reads the argument keep, which asks the mesh for checkpoints besides the latest."""

import numbers
from collections.abc import Collection, Iterable
from typing import Any

from .._base.errors import InvalidInput
from .._format.contract import KEPT_NAME_CHARACTERS
from .._format.kept import Point, check_name


def checkpoint_name(which: str | int) -> str:
    """Returns the name under which the mesh keeps the checkpoint of an epoch, or the best one by a metric."""
    text = f"epoch {which}" if isinstance(which, numbers.Integral) else str(which)
    return check_name("".join(c if c in KEPT_NAME_CHARACTERS else f"_{ord(c):x}" for c in text))


class Keeping:
    """The checkpoints that a run asks for. All are taken at the end of an epoch."""

    def __init__(self, keep: Any, epochs: int) -> None:
        self._keeps_all = False
        self._epochs: set[int] = set()
        # Each value has a metric's name, and whether its highest value is the best.
        self._best: dict[str, tuple[str, bool]] = {}
        self.points: list[Point] = []
        """The points at which to keep a checkpoint so far. They count samples from the start of the run."""
        is_several = isinstance(keep, Iterable) and not isinstance(keep, str)
        for item in keep if is_several else [keep]:
            self._add(item, epochs)

    def _add(self, item: Any, epochs: int) -> None:
        """Adds one item of the argument keep, for a run with the given number of epochs."""
        mode, _, metric = str(item).strip().partition(" ")
        if isinstance(item, numbers.Integral) and not isinstance(item, bool) and 1 <= int(item) <= epochs:
            self._epochs.add(int(item))
        elif mode == "epochs" and not metric:
            self._keeps_all = True
        elif mode in ("min", "max") and metric:
            self._best[checkpoint_name(item)] = metric.strip(), mode == "max"
        elif item is not None:
            raise InvalidInput(
                f'keep takes "epochs", an epoch from 1 to {epochs}, "min METRIC" or "max METRIC", but not {item!r}'
            )

    def end_epoch(self, epoch: int, samples: range, metrics: Collection[str]) -> None:
        if self._keeps_all or epoch in self._epochs:
            self.points.append(Point(checkpoint_name(epoch), samples.stop))
        for name, (metric, highest) in self._best.items():
            if metric not in metrics:
                raise InvalidInput(f"keep names the metric {metric}, but the run has {', '.join(metrics) or 'none'}")
            self.points.append(Point(name, samples.stop, metric, highest, samples.start))

    def has_epoch_after(self, samples: int) -> bool:
        """Reports whether the latest epoch is kept, and has ended after a number of samples."""
        latest = self.points[-len(self._best) - 1 :]
        return any(point.after > samples and not point.metric for point in latest)
