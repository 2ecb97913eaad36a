"""Takes the tensors out of a batch or a result, and puts others in their places."""

import sys
import zlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np

Array = np.ndarray[Any, Any]


def is_tensor(x: Any) -> bool:
    """Reports whether x is an array of NumPy or PyTorch, without importing the latter."""
    torch = sys.modules.get("torch")
    return isinstance(x, np.ndarray) or torch is not None and isinstance(x, torch.Tensor)


def is_pipeline(x: Any) -> bool:
    """Reports whether x is a pipeline of diffusers, without importing that library."""
    return any(kind.__name__ == "DiffusionPipeline" for kind in type(x).__mro__)


def is_task_pipeline(x: Any) -> bool:
    """Reports whether x is a pipeline of transformers, without importing that library."""
    return isinstance(x, getattr(sys.modules.get("transformers.pipelines.base"), "Pipeline", ()))


def is_sentence_encoder(x: Any) -> bool:
    return any(kind.__name__ in ("SentenceTransformer", "CrossEncoder") for kind in type(x).__mro__)


def to_numpy(x: Any) -> Array:
    """Returns a tensor's elements. The mesh computes 16-bit floating-point types as float32."""
    if isinstance(x, np.ndarray):
        return x.astype(np.float32) if x.dtype == np.float16 else x
    array: Array = (x.float() if x.is_floating_point() and x.element_size() < 4 else x).detach().cpu().numpy()
    return array


@dataclass(frozen=True)
class Structure:
    """Tuples, lists and mappings, nested in any way, without their tensors."""

    kind: type | None  # This is None for a tensor.
    keys: tuple[Any, ...] | None = None
    children: tuple["Structure", ...] | None = None
    constant: Any = None  # This is the value of a leaf that is no tensor.

    def fill(self, tensors: Sequence[Any]) -> Any:
        """Returns the object with the given tensors."""
        return self._fill(iter(tensors))

    def _fill(self, tensors: Iterator[Any]) -> Any:
        if self.kind is None:
            return next(tensors)
        if self.children is None:
            return self.constant
        items = [child._fill(tensors) for child in self.children]
        if self.keys is None:
            return self.kind(*items) if hasattr(self.kind, "_fields") else self.kind(items)
        mapping = dict(zip(self.keys, items))
        if hasattr(self.kind, "__dataclass_fields__"):  # The outputs of transformers are also dataclasses.
            return self.kind(**mapping)
        try:
            return self.kind(mapping)
        except TypeError:
            return mapping

    def constants(self) -> Iterator[Any]:
        """Yields the leaves that are no tensors."""
        if self.kind is not None and self.children is None:
            yield self.constant
        for child in self.children or ():
            yield from child.constants()


def flatten(x: Any, counts: Callable[[Any], bool] = is_tensor) -> tuple[list[Any], Structure]:
    """Returns the tensors of x in order, and everything else. The function says what counts as a tensor."""
    tensors: list[Any] = []

    def walk(x: Any) -> Structure:
        if counts(x):
            tensors.append(x)
            return Structure(None)
        if isinstance(x, Mapping):
            return Structure(type(x), tuple(x.keys()), tuple(walk(item) for item in x.values()))
        if isinstance(x, (list, tuple)):
            return Structure(type(x), None, tuple(walk(item) for item in x))
        return Structure(type(x), constant=x)

    return tensors, walk(x)


def checksum(tensor: Any, start: int = 0) -> int:
    """Returns the CRC-32 of a PyTorch tensor's elements, which guards against mistakes and not against forgery."""
    if tensor.is_meta or not tensor.numel():
        return start
    flat = tensor.detach().cpu().contiguous().as_strided([tensor.numel()], [1])
    return zlib.crc32(flat.view(sys.modules["torch"].uint8).numpy().data, start)
