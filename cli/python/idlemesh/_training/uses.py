"""Keeps the variant and the host values of each of a job's samples, until its graphs are known."""

import marshal
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from .._capture.scalars import StepValues
from .._dynamic_shapes.formulas import Point
from .variants import Step, Variant


class Use(NamedTuple):
    """A variant at the lengths of some sample."""

    variant: Variant
    point: Point
    has_constants: bool
    """Whether the step's constants differ from those of the variant's recording."""


class Uses:
    """The use and the host values of each sample, in order. It must be closed.

    The values are kept in a file, because every step of a long run may have different ones.
    """

    def __init__(self, directory: Path) -> None:
        self.distinct: dict[Use, int] = {}
        self._positions: dict[bytes, int] = {}
        self._file = (directory / "host values").open("w+b")
        self._count = 0

    def add(self, step: Step) -> None:
        values = step.values
        use = self.distinct.setdefault(Use(step.variant, step.point, bool(values.constants)), len(self.distinct))
        positions = self._positions.setdefault(values.positions, len(self._positions))
        marshal.dump((use, values.distinct, positions, values.constants), self._file)
        self._count += 1

    def __iter__(self) -> Iterator[tuple[Use, StepValues]]:
        uses, all_positions = list(self.distinct), list(self._positions)
        self._file.seek(0)
        for _ in range(self._count):
            use, distinct, positions, constants = marshal.load(self._file)
            yield uses[use], StepValues(distinct, all_positions[positions], constants)

    def close(self) -> None:
        self._file.close()
