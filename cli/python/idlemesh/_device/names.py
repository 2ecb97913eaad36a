"""The two devices that a script can name. The name decides what a move copies, and not where the elements are.

To PyTorch's kernels, the GPU is `cpu:0`. That is another device than `cpu`, so PyTorch's own rules decide when a move
copies and where its gradient goes. It has the CPU's type, so nothing loads a driver or selects a kernel that only CUDA
has. Python code sees it as `cuda:0`, and the session's TorchFunctionMode translates that name.
"""

import functools
from typing import Any

import torch

CPU = torch.device("cpu")
GPU = torch.device("cpu", 0)
CUDA = torch.device("cuda", 0)


def is_device(x: Any) -> bool:
    return isinstance(x, (str, torch.device)) or type(x) is int


def named(device: Any) -> Any:
    """Returns CPU or GPU for an argument that names one of them. It returns meta and any other argument as they are.

    A device that is misspelt or absent raises RuntimeError, as it does on a machine with one GPU.
    """
    if not is_device(device):
        return device
    return _parse(f"cuda:{device}" if type(device) is int else str(device)) or device


@functools.cache
def _parse(name: str) -> torch.device | None:
    with torch._C.DisableTorchFunction():
        device = torch.device(name)
    if device.type == "meta":
        return None
    if device.type == "cpu":
        return GPU if device == GPU else CPU
    if device.type != "cuda":
        raise RuntimeError(f"{name} is not available; Idlemesh's GPU is cuda:0")
    if device.index:
        raise RuntimeError(f"CUDA error: invalid device ordinal {device.index}; Idlemesh gives a process only cuda:0")
    return GPU


is_translating = torch._C._is_torch_function_mode_enabled
"""Reports whether the name cuda would be translated if the caller passed it to PyTorch.

PyTorch suspends the mode within each of its own functions. A tensor must report `cpu:0` there, because such a function
may create another tensor on that device.
"""


def note_device(storage: torch.UntypedStorage, device: torch.device) -> None:
    """Records the device of memory that ordinary tensors use, which cannot report the GPU themselves."""
    vars(storage)["_named_device"] = device


def noted_device(storage: torch.UntypedStorage) -> torch.device | None:
    device: torch.device | None = vars(storage).get("_named_device")
    return device
