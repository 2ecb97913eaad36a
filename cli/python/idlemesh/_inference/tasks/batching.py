"""Joins calls of a model into batches of a few shapes, since each shape costs a graph, and splits their outputs."""

import itertools
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import torch
import torch.nn.functional as F

from ..._base.tree import flatten
from ..._capture.state import State
from .libraries import POSITIONS, Call

_BY_TOKEN = ("input_ids", "attention_mask", "token_type_ids")
_SCORES_BY_TOKEN = ("start_logits", "end_logits")  # Any other matrix has a column for each class or feature.
_MIN_LENGTH = 16
_MAX_TOKENS = 16_384  # A batch of several calls has at most this many tokens.
_POSITION_OFFSET = 2  # RoBERTa's first token has this position.
_TOLERANCE, _TOLERANCE_IN_16_BITS = 1e-4, 3e-2


def _tensors(call: Call) -> dict[str, torch.Tensor]:
    return {name: x for name, x in call.items() if torch.is_tensor(x)}


def _rows(call: Call) -> int:
    """Returns the number of rows, or 0 if the tensors do not agree on one."""
    counts = {len(x) if x.ndim else 0 for x in flatten(call)[0]}
    return counts.pop() if len(counts) == 1 and len(_tensors(call)) == len(flatten(call)[0]) else 0


def _power_of_two(least: int) -> int:
    return 1 << (least - 1).bit_length()


class Batcher:
    """Pads and joins the calls of one module, as far as that leaves their results as they are."""

    _pads_left = False

    def __init__(self, module: torch.nn.Module, tokenizer: Any, size: int, example: Call) -> None:
        self._module, self._size = module, size
        self._pad_token = getattr(tokenizer, "pad_token_id", None) or 0
        limits = (getattr(getattr(x, "config", None), "max_position_embeddings", 0) or 0 for x in module.modules())
        self._max_length = min((x - _POSITION_OFFSET for x in limits if x > 0), default=_MAX_TOKENS)
        self._joins = _rows(example) > 0
        self._pads = self._joins and {"input_ids", "attention_mask"} <= _tensors(example).keys()
        self._pads = self._pads and self._keeps_result(example)
        self._joins = self._pads or self._joins and self._keeps_result(example)

    def _keeps_result(self, example: Call) -> bool:
        """Reports whether padding and batching leave a call's result as it is, by trying one short row on the client.

        Some models read their padding, or relate the rows to each other.
        """
        call = example | {name: x[:1] for name, x in _tensors(example).items()}
        length = min(self._length(call), _MIN_LENGTH)
        if self._pads:
            call |= {name: x[:, :length] for name, x in _tensors(call).items() if name in _BY_TOKEN}
            call |= {POSITIONS: call[POSITIONS] * 0} if POSITIONS in call else {}
        backup, layers = State({"": self._module}).backup(), list(self._module.modules())
        try:
            with torch.no_grad():
                alone = flatten(self._module(**call))[0]
                batch = self._join([call], 2, length + 3)
                joined = flatten(self._part(self._module(**batch), batch, call, 0))[0]
            if layers != list(self._module.modules()):  # BigBird replaces its attention after a short row.
                return False
        # A decoder without a pad token raises such an error, for example.
        except (ValueError, RuntimeError, IndexError, AssertionError):
            return False
        finally:
            backup.restore()
        has_16_bits = any(x.element_size() == 2 for x in self._module.parameters())
        tolerance = _TOLERANCE_IN_16_BITS if has_16_bits else _TOLERANCE
        pairs = ((a.float(), b.float()) for a, b in zip(alone, joined, strict=True))
        return all(a.shape == b.shape and (a - b).norm() <= tolerance * a.norm() for a, b in pairs)

    def _length(self, call: Call) -> int:
        return call["input_ids"].shape[1] if self._pads and "input_ids" in call else 0

    def _padded_length(self, call: Call) -> int:
        """Rounds up to 16, 32, 48, 64, 96, 128, 192 and so on."""
        length = self._length(call)
        step = max(_power_of_two(length) // 4, _MIN_LENGTH)
        return max(length, min(length + -length % step, self._max_length))

    def _kind(self, call: Call) -> str:
        """Returns a text that is equal for calls that can share a batch."""
        tensors = _tensors(call).items()
        return repr(call | {name: (x.dtype, x.shape[1 + (self._pads and name in _BY_TOKEN) :]) for name, x in tensors})

    def groups(self, calls: Sequence[Call]) -> Iterator[list[int]]:
        """Yields the indices of each batch's calls, of which the first is the longest."""
        kinds: dict[Any, list[int]] = defaultdict(list)
        for index in sorted(range(len(calls)), key=lambda i: -self._length(calls[i])):
            kinds[self._kind(calls[index]) if self._joins and _rows(calls[index]) == 1 else index].append(index)
        for indices in map(iter, kinds.values()):
            for first in indices:
                size = min(self._size, _MAX_TOKENS // _power_of_two(self._length(calls[first])))
                yield [first, *itertools.islice(indices, max(size - 1, 0))]

    def batch_of(self, calls: Sequence[Call]) -> Call:
        rows = sum(map(_rows, calls))
        if not self._joins or not rows:
            return calls[0]
        return self._join(calls, max(rows, min(_power_of_two(rows), self._size)), self._padded_length(calls[0]))

    def _join(self, calls: Sequence[Call], rows: int, length: int) -> Call:
        batch = dict(calls[0])
        for name in _tensors(batch):
            parts = [call[name] for call in calls]
            if self._pads and name in _BY_TOKEN:
                value = self._pad_token if name == "input_ids" else 0
                order = -1 if self._pads_left else 1
                parts = [F.pad(x, (0, length - x.shape[1])[::order], value=value) for x in parts]
            batch[name] = torch.cat(parts + [parts[0][:1]] * (rows - sum(map(len, parts))))
        return batch

    def split(self, outputs: Any, calls: Sequence[Call]) -> list[Any]:
        """Returns what the module gives for each call of a batch."""
        batch = self.batch_of(calls)
        return [outputs if batch is call else self._part(outputs, batch, call, i) for i, call in enumerate(calls)]

    def _part(self, outputs: Any, batch: Call, call: Call, first: int) -> Any:
        scores = {id(outputs.get(name)) for name in _SCORES_BY_TOKEN} if isinstance(outputs, Mapping) else ()

        def cut(x: torch.Tensor) -> torch.Tensor:
            is_by_token = (x.dim() > 2 or id(x) in scores) and x.shape[1] == self._length(batch)
            x = x[first : first + _rows(call)]
            return (x[:, : self._length(call)] if is_by_token else x).clone()

        tensors, structure = flatten(outputs)
        return structure.fill(list(map(cut, tensors)))
