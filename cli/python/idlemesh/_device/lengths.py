"""Lets the segments of one form share a graph, although their sizes differ, as with dynamic padding.

A *pattern* gives all integers of a form as polynomials in one or two of them, the *lengths*. A *point* is a value for
each length. The script's Python runs at every size, so each segment's own integers show whether it follows a pattern,
and no guards are needed. Lowering may decide by a size, so a graph serves only the lengths between those at which it
was lowered.
"""

import itertools
import math
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import NamedTuple

import numpy as np

from .._base.tree import Array
from .._capture.recording import Recording
from .._dynamic_shapes.formulas import Fit, Formula, NoFit, Point, full_basis, linear_basis, multilinear_basis
from .._dynamic_shapes.recordings import MIN_LENGTH, RecordingTemplate

MAX_EXAMPLES = 16

_MAX_CANDIDATES = 4  # The lengths are sought among this many of the smallest integers that vary.
_WIDENINGS = (2, 1.25, 1)


class Example(NamedTuple):
    integers: Array
    recording: Recording


class Box(NamedTuple):
    """A range of lengths: all points between two corners, inclusive."""

    low: Point
    high: Point

    def contains(self, point: Point) -> bool:
        return all(low <= x <= high for low, x, high in zip(self.low, point, self.high))


class Pattern:
    """The integers of a form, as polynomials in one or two of them, which are called the lengths."""

    def __init__(self, positions: Sequence[int], fit: Fit, examples: Sequence[Example]) -> None:
        """Takes one example for each of the fit's points, and raises NoFit unless polynomials describe them.

        The positions say which of a segment's integers are the lengths.
        """
        self._positions = positions
        self.points = list(fit.points)
        """The lengths of the examples, and of the later segments that have needed a wider graph."""
        matrix = np.stack([example.integers for example in examples])
        columns, self._columns = np.unique(matrix, axis=1, return_inverse=True)
        self._formulas = [fit.template(column) for column in columns.T.tolist()]
        self.template = RecordingTemplate.of(fit, [example.recording for example in examples])

    def point_of(self, integers: Array) -> Point | None:
        """Returns the lengths at which the formulas give exactly these integers, if there are such."""
        point = tuple(integers[list(self._positions)].tolist())
        expected = [x.at(point) if isinstance(x, Formula) else x for x in self._formulas]
        if max(map(abs, expected)) >= 2**63:
            return None
        return point if np.array_equal(np.array(expected)[self._columns.reshape(-1)], integers) else None

    def boxes(self) -> Iterator[Box]:
        """Yields ranges around the known points, the widest first, so that growing lengths need few graphs."""
        lows, highs = zip(*((min(axis), max(axis)) for axis in zip(*self.points)))
        for factor in _WIDENINGS:
            low = tuple(min(x, max(MIN_LENGTH, int(x / factor**2))) for x in lows)
            yield Box(low, tuple(math.ceil(x * factor) for x in highs))


def find_pattern(examples: Sequence[Example]) -> Pattern | None:
    """Returns the simplest pattern that fits the first example and enough others, or None. The examples must differ."""
    matrix = np.stack([example.integers for example in examples])
    varying = np.flatnonzero((matrix != matrix[0]).any(0))
    columns, firsts = np.unique(matrix[:, varying], axis=1, return_index=True)
    by_size = np.argsort(np.abs(columns).max(0, initial=0), kind="stable")
    candidates = varying[firsts[by_size]].tolist()[:_MAX_CANDIDATES]
    for count in (1, 2):
        bases = dict.fromkeys(basis(count) for basis in (linear_basis, multilinear_basis, full_basis))
        for basis, positions in itertools.product(bases, itertools.combinations(candidates, count)):
            rows: dict[Point, int] = {}
            for row, point in enumerate(matrix[:, positions].tolist()):
                rows.setdefault(tuple(point), row)
            with suppress(NoFit):
                fit = Fit(basis, rows)
                chosen = [rows[point] for point in fit.points]
                fit.template(columns[chosen].tolist())  # This fails much sooner than the recordings would.
                if 0 in chosen:
                    return Pattern(positions, fit, [examples[row] for row in chosen])
    return None
