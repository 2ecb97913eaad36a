"""Traces a module's forward pass for map."""

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import torch

from ._errors import InvalidInput, Unsupported
from ._program import Program, key_of
from ._tree import Array, Structure, flatten


def _call(model: torch.nn.Module, batch: Any) -> Any:
    with torch.no_grad():
        if isinstance(batch, Mapping):
            return model(**batch)
        return model(*batch) if isinstance(batch, (tuple, list)) else model(batch)


@dataclass
class _Result:
    structure: Structure
    types: list[torch.dtype]
    bytes: int


class TracedModel:
    """Converts between a module's arguments and results, and a job's files."""

    def __init__(self, model: Any, directory: Path) -> None:
        if not isinstance(model, torch.nn.Module):
            raise InvalidInput(f"expected a torch.nn.Module or the path of an ONNX file, not {type(model).__name__}")
        self._program = Program(model, directory)
        self._results: list[_Result] = []
        self._seed, self._count = int(torch.randint(2**31, ())), 0

    def prepare(self, batch: Any) -> tuple[dict[str, Array], Any, int]:
        tensors, structure = flatten(batch)
        variant = self._program.find(key := key_of(tensors, structure))
        if variant is None:
            variant = len(self._results)
            if self._program.add(key, _call, (tensors, structure), self._finish).assigned:
                raise Unsupported("the module changes its buffers, as batch norm does in training; call model.eval()")
        self._count += 1
        result = self._results[variant]
        return self._program.sample(variant, tensors, self._seed, self._count), result, result.bytes

    def _finish(self, output: Any, _: Mapping[str, torch.Tensor]) -> list[Any]:
        tensors, structure = flatten(output)
        for leaf in structure.constants():
            if not isinstance(leaf, (bool, int, float, str, type(None))):
                raise Unsupported(
                    f"the module returns a {type(leaf).__name__}, but only tensors in tuples, lists and dicts can come "
                    "back; for a language model, pass use_cache=False"
                )
        if not tensors or self._results and len(tensors) != len(self._results[0].types):
            raise Unsupported("the module must return at least one tensor, and equally many for all batches")
        self._results.append(_Result(structure, [t.dtype for t in tensors], sum(4 * t.numel() for t in tensors)))
        return tensors

    def file(self) -> Path:
        return self._program.save([f"y{i}" for i in range(len(self._results[0].types))])

    def restore(self, outputs: Mapping[str, Array], hint: Any) -> Any:
        return hint.structure.fill([torch.from_numpy(outputs[f"y{i}"]).to(t) for i, t in enumerate(hint.types)])
