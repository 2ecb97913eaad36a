"""Finds the Python loops in a queue whose number of iterations varies, so that one graph can run each iteration.

An episode's loss is a sum over its steps, and its backward pass repeats the same calls for each step. As one graph,
that would be compiled again for every length. A loop of a fixed length stays in one graph, which runs faster.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from itertools import pairwise
from operator import attrgetter
from typing import NamedTuple

import numpy as np

from .._base.tree import Array
from .._capture.fused_optimizers import ADAMW_STEP
from .._ops.aten import aten
from .buffers import Buffer, Entry

_MIN_ITERATIONS = 3
_MAX_PERIODS = 16  # This many lengths of a loop's body are tried.
_MAX_ELEMENTS = 1 << 18  # A body with a larger result is left alone, since a graph of its own would have to store that.
_MAX_REMEMBERED = 4096

_checksum_of = attrgetter("signature.checksum")


class _Loop(NamedTuple):
    start: int
    period: int
    iterations: int

    @property
    def end(self) -> int:
        return self.start + self.period * self.iterations


class Loops:
    """Remembers the loops of a script's earlier queues."""

    def __init__(self) -> None:
        self._whole: set[int] = set()  # These are the hashes of the queues that were not divided.
        self._iterations: dict[int, list[int]] = {}  # This has the counts with which each body has first occurred.
        self._varying: set[int] = set()

    def parts(self, entries: Sequence[Entry]) -> list[Sequence[Entry]]:
        """Divides a queue at each iteration of its varying loops, if those are over a quarter of it."""
        calls = tuple(map(_checksum_of, entries))
        if hash(calls) in self._whole:
            return [entries]
        if len(self._whole) + len(self._iterations) > _MAX_REMEMBERED:
            self._whole.clear()
            self._iterations.clear()
        by_body: dict[int, list[_Loop]] = defaultdict(list)
        for loop in _loops_in(np.array(calls, np.int64)):
            body = slice(loop.start, loop.start + loop.period)
            if all(math.prod(x.layout.shape) <= _MAX_ELEMENTS for entry in entries[body] for x in entry.results):
                by_body[hash(tuple(sorted(calls[body])))].append(loop)
        for key, loops in by_body.items():
            counts = sorted(loop.iterations for loop in loops)
            if self._iterations.setdefault(key, counts) != counts:
                self._varying.add(key)
        varying = [loop for key in by_body.keys() & self._varying for loop in by_body[key]]
        if 4 * sum(loop.end - loop.start for loop in varying) <= len(entries):
            self._whole.add(hash(calls))
            return [entries]
        allowed = _next_allowed_cuts(entries)
        cuts = {allowed[cut] for loop in varying for cut in range(loop.start, loop.end + 1, loop.period)}
        ends = sorted(cuts | {0, len(entries)})
        return [entries[start:end] for start, end in pairwise(ends)]


def _loops_in(calls: Array) -> list[_Loop]:
    """Returns repetitions that do not overlap. A longer one takes precedence over those within it."""
    found = [loop for period in _likely_periods(calls) for loop in _repetitions(calls, period)]
    is_taken = np.zeros(len(calls), bool)
    chosen = []
    for loop in sorted(found, key=lambda loop: (loop.start - loop.end, loop.period)):
        if not is_taken[loop.start : loop.end].any():
            is_taken[loop.start : loop.end] = True
            chosen.append(loop)
    return chosen


def _likely_periods(calls: Array) -> list[int]:
    """Returns the distances between equal calls that span the most of the queue."""
    order = np.argsort(calls, kind="stable")
    distances = np.diff(order)[np.diff(calls[order]) == 0]
    counts = Counter[int](distances.tolist())
    likely = [distance for distance, count in counts.items() if count >= _MIN_ITERATIONS - 1]
    return sorted(likely, key=lambda distance: (-distance * counts[distance], distance))[:_MAX_PERIODS]


def _repetitions(calls: Array, period: int) -> Iterator[_Loop]:
    is_repeated = np.concatenate([[False], calls[period:] == calls[:-period], [False]])
    for start, end in np.flatnonzero(np.diff(is_repeated)).reshape(-1, 2).tolist():
        iterations = (end - start) // period + 1
        body = calls[start : start + period]
        if iterations >= _MIN_ITERATIONS and not _is_periodic(body):
            yield _Loop(start, period, iterations)


def _is_periodic(body: Array) -> bool:
    divisors = (n for n in range(1, len(body) // 2 + 1) if len(body) % n == 0)
    return any(np.array_equal(body[n:], body[:-n]) for n in divisors)


def _next_allowed_cuts(entries: Sequence[Entry]) -> list[int]:
    """Returns for each position the first one from there on that separates no calls which must share a graph."""
    is_allowed = np.ones(len(entries) + 1, bool)
    makers: dict[Buffer, int] = {}
    for position, entry in enumerate(entries):
        op = entry.signature.op
        for value in entry.operands:
            if value.buffer in makers:
                is_allowed[makers[value.buffer] + 1 : position + 1] = False
        if op is ADAMW_STEP:  # Its results are copied back to its operands.
            makers |= {value.buffer: position for value in entry.results}
        elif op is aten.native_layer_norm.default:  # Its gradient reads the statistics, and needs this call's epsilon.
            makers |= {value.buffer: position for value in entry.results[1:]}
    allowed = np.flatnonzero(is_allowed)
    cuts: list[int] = allowed[np.searchsorted(allowed, np.arange(len(is_allowed)))].tolist()
    return cuts
