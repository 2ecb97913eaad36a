"""Writes the steps of a script; see gpu/model/onnx/script.go."""

from collections.abc import Sequence

from .contract import Range, StepHeader


def step_words(graph: int, unloads: bool, ranges: Sequence[tuple[int, int]]) -> list[int]:
    """Returns a step's part of a script, given the start and the length of each range of its data."""
    words = list(StepHeader(graph=graph, unloads=int(unloads), ranges=len(ranges)))
    for start, length in ranges:
        words += Range(start=start, length=length)
    return words
