"""Speeds up the loaders of data that is in memory already."""

from collections.abc import Iterable, Sequence
from typing import Any

import torch
from torch.utils.data import DataLoader, TensorDataset, default_collate


def accelerated(loader: Iterable[Any]) -> Iterable[Any]:
    """Returns a loader that gives the same batches, and draws the same random numbers.

    PyTorch takes the samples of a TensorDataset one at a time and stacks them, which is ten times as slow as one gather.
    """
    if type(loader) is not DataLoader or type(loader.dataset) is not TensorDataset:
        return loader
    tensors = loader.dataset.tensors
    is_ordinary = loader.batch_sampler is not None and loader.collate_fn is default_collate and not loader.num_workers
    if not is_ordinary or not all(map(_is_plain, tensors)):
        return loader

    def gather(indices: Sequence[int]) -> list[torch.Tensor]:
        rows = torch.tensor(indices)
        return [tensor.index_select(0, rows) for tensor in tensors]

    positions: Any = range(len(loader.dataset))
    return DataLoader(positions, batch_sampler=loader.batch_sampler, collate_fn=gather, generator=loader.generator)


def _is_plain(tensor: torch.Tensor) -> bool:
    is_dense = type(tensor) is torch.Tensor and tensor.layout == torch.strided and tensor.is_cpu
    return is_dense and tensor.is_contiguous() and not tensor.requires_grad
