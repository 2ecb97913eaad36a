"""The two devices that a script can name. The name decides what a move copies, and not where the elements are.

To PyTorch and to libraries, the GPU is `cpu:0`. That is another device than `cpu`, so PyTorch's own rules decide when a
move copies and where its gradient goes. It has the CPU's type, so nothing loads a driver or selects a kernel that only
CUDA has. The user's own files see it as `cuda:0`.
"""

import sys
from typing import Any

import torch

from .._base.source import is_users

CPU = torch.device("cpu")
GPU = torch.device("cpu", 0)
CUDA = torch.device("cuda", 0)


def is_device(x: Any) -> bool:
    return isinstance(x, (str, torch.device)) or type(x) is int


def named(device: Any) -> Any:
    """Returns CPU or GPU for an argument that names any device but meta. Any other argument is returned as it is."""
    if not is_device(device):
        return device
    text = str(device)
    if text == "meta":
        return device
    return CPU if text == "cpu" else GPU


def is_asked_by_user() -> bool:
    """Reports whether the function that calls this one was called from the user's own files."""
    return is_users(sys._getframe(2).f_code.co_filename)


def note_device(storage: torch.UntypedStorage, device: torch.device) -> None:
    """Records the device of memory that ordinary tensors use, which cannot report the GPU themselves."""
    vars(storage)["_named_device"] = device


def noted_device(storage: torch.UntypedStorage) -> torch.device | None:
    device: torch.device | None = vars(storage).get("_named_device")
    return device
