"""Turns a stream of texts or images into batches, and the batches' outputs into results in the order of the inputs."""

import itertools
from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, NamedTuple

from ..._base.errors import InvalidInput
from ..._base.tree import is_task_pipeline
from .batching import Batcher
from .libraries import Call, Encoder, Pipeline, Request
from .prompts import PromptBatcher

_WINDOW_BATCHES = 16  # Inputs are sorted by length within this many batches.


class _Window(NamedTuple):
    requests: list[Request]
    calls: list[Call]
    groups: list[list[int]]


class Task:
    """A library's model with its inputs."""

    def __init__(self, model: Any, inputs: Iterable[Any], arguments: dict[str, Any]) -> None:
        if isinstance(inputs, (str, Mapping)):
            raise InvalidInput("expected an iterable of inputs; put a single input in a list")
        self._library = Pipeline(model, arguments) if is_task_pipeline(model) else Encoder(model, arguments)
        if self._library.batch_size < 1:
            raise InvalidInput(f"batch_size must be at least 1, not {self._library.batch_size}")
        self.module, self.generates = self._library.module, self._library.generates
        self.length = 0
        """The number of batches, once all have been made."""
        self._inputs = iter(inputs)
        self._windows: deque[_Window] = deque()
        self._batcher: Batcher | None = None

    def batches(self) -> Iterator[Call]:
        """Yields the model's batches. It groups the calls of a window of inputs, which it keeps for the results."""
        library, count = self._library, 0
        while inputs := list(itertools.islice(self._inputs, _WINDOW_BATCHES * library.batch_size)):
            requests = list(library.requests(inputs))
            calls = [call for request in requests for call in request.calls]
            self._batcher = self._batcher or self._new_batcher(calls[0])
            groups = list(self._batcher.groups(calls))
            self._windows.append(_Window(requests, calls, groups))
            count += len(groups)
            for group in groups:
                yield self._batcher.batch_of([calls[i] for i in group])
        self.length = count

    def _new_batcher(self, example: Call) -> Batcher:
        kind = PromptBatcher if self.generates else Batcher
        return kind(self.module, self._library.tokenizer, self._library.batch_size, example)

    def results(self, outputs: Iterator[Any]) -> Iterator[Any]:
        """Yields the result of each input, given the output of each batch."""
        for first in outputs:
            assert self._batcher is not None
            window = self._windows.popleft()
            answers: dict[int, Any] = {}
            for group, output in zip(window.groups, itertools.chain([first], outputs)):
                answers.update(zip(group, self._batcher.split(output, [window.calls[i] for i in group])))
            in_order = map(answers.pop, range(len(window.calls)))
            results: dict[int, Any] = {}
            for request in window.requests:
                own = list(itertools.islice(in_order, len(request.calls)))
                results.update(zip(request.indices, request.finish(own), strict=True))
            yield from map(results.pop, range(len(results)))
