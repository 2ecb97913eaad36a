"""Takes back the symbols that a step has left where the package cannot undo it, such as in a dataset or a library."""

import gc
from collections import deque
from types import CellType
from typing import Any

from .symbols import Symbol, Untraceable, Writer, peek, pinned


def _survivors(writer: Writer) -> list[Symbol]:
    symbols = (reference() for reference in writer.symbols)
    return [symbol for symbol in symbols if symbol is not None]


def pin_escaped(writer: Writer) -> bool:
    """Replaces such symbols by their values, and reports whether it could pin them all.

    They must be pinned, because a skipped step would not store a new value.
    """
    if _survivors(writer):
        gc.collect()
    escaped = _survivors(writer)
    holders = [x for x in gc.get_referrers(*escaped) if x is not escaped] if escaped else []
    tuples = [x for x in holders if type(x) is tuple]
    replaced = set(map(id, (*escaped, *tuples)))
    for holder in holders + (gc.get_referrers(*tuples) if tuples else []):
        _replace_in(holder, replaced)
    for symbol in escaped:
        first = len(writer.locations)
        try:
            pinned(symbol)
        except Untraceable:
            return False
        writer.locations[first:] = [writer.locations[symbol._register]] * (len(writer.locations) - first)
    return True


def _replace_in(holder: Any, replaced: set[int]) -> None:
    if type(holder) is CellType:
        holder.cell_contents = peek(holder.cell_contents)
        return
    table: Any = holder if isinstance(holder, (dict, list, deque)) else getattr(holder, "__dict__", {})
    for key, item in list(table.items() if isinstance(table, dict) else enumerate(table)):
        if id(item) in replaced:
            table[key] = peek(item)
