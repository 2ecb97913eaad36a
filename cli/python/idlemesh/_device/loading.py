"""Puts the tensors that torch.load and pickle rebuild on the device that map_location names, or that they came from."""

from contextlib import ExitStack
from typing import Any

import torch

from .._base.patching import assign, wrap
from . import hosts
from .names import CPU, GPU, named, note_device, noted_device
from .tensor import SAVED_ON_GPU, StagedTensor, assign_data, staged


def keep_devices(undo: ExitStack) -> None:
    """Changes PyTorch until undo is closed."""
    wrap(torch.serialization, "default_restore_location", _restore, undo)
    wrap(torch.serialization, "_get_restore_location", _restorer, undo)
    wrap(torch._utils, "_rebuild_tensor", _rebuild, undo)
    assign(torch.Tensor, SAVED_ON_GPU, property(fset=_return_to_gpu), undo)
    assign(torch.UntypedStorage, "cuda", lambda storage, *_, **__: _on_gpu(storage.clone()), undo)


def _on_gpu(storage: torch.UntypedStorage) -> torch.UntypedStorage:
    note_device(storage, GPU)
    return storage


def _restore(restore: Any, storage: Any, location: str) -> Any:
    return _on_gpu(restore(storage, "cpu")) if named(location) is GPU else restore(storage, location)


def _restorer(create: Any, map_location: Any) -> Any:
    """Returns the function that places each storage of a file. What map_location leaves on the CPU stays there."""
    restore = create(map_location)

    def decide(storage: Any, location: str) -> Any:
        restored = restore(storage, location)
        if isinstance(restored, torch.UntypedStorage) and noted_device(restored) is None:
            note_device(restored, CPU)
        return restored

    return restore if map_location is None else decide


def _rebuild(rebuild: Any, storage: Any, *layout: Any) -> Any:
    tensor = rebuild(storage, *layout)
    is_on_gpu = noted_device(storage._untyped_storage) is GPU and not hosts.is_tracing()
    return staged(tensor) if is_on_gpu else tensor


def _return_to_gpu(tensor: torch.Tensor, _: bool) -> None:
    """Handles the mark of a pickled tensor of the GPU."""
    if isinstance(tensor, StagedTensor) or tensor.is_meta or hosts.is_tracing():
        return
    if noted_device(tensor.untyped_storage()) is None:
        assign_data(tensor, staged(tensor.data))
