"""Makes random operators draw from a given generator. Borrowing the default one would disturb other threads."""

from collections.abc import Sequence
from typing import Any

import torch
from torch.utils._python_dispatch import TorchDispatchMode

from .recording import schema_of

_CPU_KERNELS = torch._C.DispatchKeySet(torch._C.DispatchKey.CPU)


def generator_from(seed: int | None) -> torch.Generator | None:
    return None if seed is None else torch.Generator().manual_seed(seed)


def call_drawing_from(generator: torch.Generator | None, op: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
    """Calls an operator on ordinary tensors. It draws from the generator, unless the call names its own."""
    if generator is None or generator is torch.default_generator:
        return op(*args, **kwargs)
    return _Drawing(generator).call(op, args, kwargs)


def with_generator(
    generator: torch.Generator, op: Any, args: Sequence[Any], kwargs: dict[str, Any]
) -> tuple[Sequence[Any], dict[str, Any]]:
    """Returns a call's arguments with a generator, if the operator takes one and the call names none."""
    names = schema_of(op).names
    if "generator" not in names:
        return args, kwargs
    position = names.index("generator")
    if position < len(args):
        return [*args[:position], args[position] or generator, *args[position + 1 :]], kwargs
    return args, {**kwargs, "generator": kwargs.get("generator") or generator}


class _Drawing(TorchDispatchMode):
    """Passes a generator to the calls through which an operator such as randn draws, since that takes none itself."""

    def __init__(self, generator: torch.Generator) -> None:
        super().__init__()  # type: ignore[no-untyped-call]
        self._generator = generator

    def call(self, op: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        schema = schema_of(op)
        if schema.is_random and "generator" not in schema.names:
            with self:
                return op.redispatch(_CPU_KERNELS, *args, **kwargs)
        args, kwargs = with_generator(self._generator, op, args, kwargs)
        return op(*args, **kwargs)

    def __torch_dispatch__(self, op: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        return self.call(op, args, kwargs or {})
