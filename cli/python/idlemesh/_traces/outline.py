"""Condenses a recorded call, so that an audit can compare two calls and name the line where they differ."""

import functools
import zlib
from collections.abc import Collection, Hashable, Mapping, Sequence
from typing import Any

from .._base.source import Location, describe
from .._capture.recording import Recording, arguments
from .._capture.scalars import digest


class Outline:
    """A checksum of each of a call's operations, with its results and its side effects by name."""

    def __init__(
        self,
        recording: Recording,
        side_effects: Mapping[str, Any] | None = None,
        omitted: Collection[int] = (),
        earlier: "Outline | None" = None,
    ) -> None:
        """The calls at the omitted indices are left out. Callers omit an optimizer's, whose numbers always change.

        An earlier outline of the same calls saves the checksums of those that have no numbers and no constants.
        """
        names = _input_names(recording)
        self._form = recording.inputs, recording.calls, {*omitted, *recording.checks}
        known = earlier if earlier is not None and earlier._form == self._form else None
        self._computed: dict[int, int] = {} if known is None else dict(known._computed)

        def name(number: int) -> Hashable:
            return names.get(number) or ("tensor", self._computed.setdefault(number, len(self._computed)))

        def checksum(index: int) -> int:
            call = recording.calls[index]
            args, kwargs = arguments(call, name, recording.scalars.__getitem__)
            kwargs.pop("generator", None)
            results = [name(number) for number in call.results if number is not None]
            return _checksum((call.op.__name__, args, kwargs, results))

        indices = [index for index in range(len(recording.calls)) if index not in self._form[-1]]
        self._varying: list[int] = _varying(recording, indices) if known is None else known._varying
        self.calls: list[int] = list(map(checksum, indices) if known is None else known.calls)
        """A checksum of each call, which is the same in every process."""
        for position in () if known is None else self._varying:
            self.calls[position] = checksum(indices[position])
        self.locations: list[Location] = [recording.locations[index] for index in indices]
        self.others: dict[str, Any] = {f"the result {key}": name(x) for key, x in recording.results.items()}
        self.others["what it reads of the batch"] = [name(query.number) for query in recording.queries]
        self.others |= side_effects or {}

    @functools.cached_property
    def checksum(self) -> int:
        return _checksum(self.calls)

    def difference(self, other: "Outline") -> str | None:
        """Describes the first difference from another outline, if there is one."""
        if self.calls != other.calls:
            longer = max(other, self, key=lambda outline: len(outline.calls))
            differing = (i for i, pair in enumerate(zip(self.calls, other.calls)) if pair[0] != pair[1])
            first = next(differing, min(len(self.calls), len(other.calls)))
            return "its operators or their numbers" + describe(longer.locations[first])
        keys = {**self.others, **other.others}
        return next((key for key in keys if self.others.get(key) != other.others.get(key)), None)


def _checksum(value: Any) -> int:
    return zlib.crc32(repr(value).encode())


def _varying(recording: Recording, indices: Sequence[int]) -> list[int]:
    """Returns the positions among some calls of those that read a scalar or a constant."""
    constants = {x.number for x in recording.inputs if x.source in ("scalar", "constant")}
    positions = []
    for position, index in enumerate(indices):
        tensors: list[int] = []
        scalars: list[int] = []
        arguments(recording.calls[index], tensors.append, scalars.append)
        if scalars or not constants.isdisjoint(tensors):
            positions.append(position)
    return positions


def _input_names(recording: Recording) -> dict[int, Hashable]:
    names: dict[int, Hashable] = {}
    for x in recording.inputs:
        if x.source == "constant":
            names[x.number] = digest(recording.constants[x.key])
        else:
            names[x.number] = x.source, recording.scalars[x.key] if x.source == "scalar" else x.key
    return names
