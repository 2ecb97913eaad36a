"""The grouped matmuls of mixtures of experts.

The groups' sizes depend on the router, but the runner's commands must not. Each group is therefore padded to whole
tiles of the mean size. That gives at most two tiles for each group, and one batched matmul covers them.
"""

from typing import Any

import torch

from ._registry import rewrites


class _Tiles:
    """Divides rows, which are sorted by group, into tiles that each belong to one group."""

    def __init__(self, rows: int, ends: Any) -> None:
        groups, ends = len(ends), ends.long()
        size = -(-rows // groups)
        count = (rows + groups * (size - 1)) // size
        starts = torch.cat([ends.new_zeros(1), ends[:-1]])
        tiles = (ends - starts + size - 1) // size
        tile_ends = tiles.cumsum(0)
        # Adding its group's shift to a row's number gives the row's slot in the tiles.
        shifts = (tile_ends - tiles) * size - starts

        self.groups = torch.searchsorted(tile_ends, torch.arange(count), right=True).clamp(max=groups - 1)
        # Unused slots, and rows after the last group, refer to a row of zeros at the end.
        sources = torch.arange(count * size).reshape(count, size) - shifts[self.groups][:, None]
        self._sources = torch.where(sources < ends[self.groups][:, None], sources, rows)
        row_groups = torch.searchsorted(ends, torch.arange(rows), right=True)
        slots = torch.arange(rows) + shifts[row_groups.clamp(max=groups - 1)]
        self._slots = torch.where(row_groups < groups, slots, count * size)

    def pack(self, rows: Any) -> Any:
        return torch.cat([rows, rows.new_zeros(1, rows.shape[1])])[self._sources]

    def unpack(self, tiles: Any) -> Any:
        return torch.cat([tiles.flatten(0, 1), tiles.new_zeros(1, tiles.shape[2])])[self._slots]


def _rows_by_group(rows: Any, matrices: Any, ends: Any) -> Any:
    """Multiplies each group of rows by its matrix."""
    tiles = _Tiles(len(rows), ends)
    is_transposed = matrices.stride(1) == 1  # Gathering matrices as they are stored saves a copy.
    chosen = matrices.mT[tiles.groups].mT if is_transposed else matrices[tiles.groups]
    return tiles.unpack(torch.bmm(tiles.pack(rows), chosen))


def _sums_by_group(left: Any, right: Any, ends: Any) -> Any:
    """Returns a product for each group of the inner axis, such as the gradient of each expert's weights."""
    tiles = _Tiles(len(right), ends)
    products = torch.bmm(tiles.pack(left.T).mT, tiles.pack(right))
    return products.new_zeros(len(ends), *products.shape[1:]).index_add(0, tiles.groups, products)


@rewrites("_grouped_mm", "transformers::grouped_mm_fallback")
def grouped_mm(a: Any, b: Any, offs: Any = None, bias: Any = None, out_dtype: torch.dtype | None = None) -> Any:
    """Computes a grouped matmul. It is a rewrite, because the meta function accepts fewer types than the CPU kernel."""
    if bias is not None:
        return NotImplemented
    if a.dim() == 3 and b.dim() == 3:
        result = torch.bmm(a, b)
    elif b.dim() == 3:
        result = _rows_by_group(a, b, offs)
    elif a.dim() == 3:
        result = _rows_by_group(b.T, a.mT, offs).T
    else:
        result = _sums_by_group(a, b, offs)
    return result.to(out_dtype or a.dtype).contiguous()


@rewrites("transformers::grouped_mm_fallback_backward")
def grouped_mm_backward(rows: Any, matrices: Any, ends: Any, gradient: Any) -> Any:
    of_rows, of_matrices = _rows_by_group(gradient, matrices.mT, ends), _sums_by_group(rows.T, gradient, ends)
    return torch.empty_like(rows).copy_(of_rows), torch.empty_like(matrices).copy_(of_matrices)
