"""Names the entries of the cache for a recording's graph, and for the verdict of its comparison with eager PyTorch."""

import os
import sys
from collections.abc import Collection, Iterable
from types import CodeType, FunctionType
from typing import Any

import torch

from .._base import cache
from .._base.source import is_users
from .._capture.recording import Recording, arguments
from .._capture.scalars import Slots, digest
from .._capture.snapshot import Snapshot
from .._ops.aten import aten, is_custom, runner_operators


def _key(recording: Recording, ignored_scalars: Collection[int], *others: Any) -> str | None:
    """Returns a cache key, or None if the recording has a custom operator, whose definition no key covers."""
    names = {op: str(op) for op in {call.op for call in recording.calls}}
    if any(map(is_custom, names)):
        return None
    tools = cache.package_key(), torch.__version__, torch.version.git_version, sorted(runner_operators())
    calls = [(names[call.op], *call[1:]) for call in recording.calls]
    scalars = [type(x) if index in ignored_scalars else x for index, x in enumerate(recording.scalars)]
    ends = recording.inputs, recording.results, recording.assigned, sorted(recording.overwritten)
    return cache.key(repr((tools, torch.get_default_dtype(), calls, scalars, ends, others)))


def graph_key(recording: Recording, slots: Slots, stacks_results: bool, rounds: bool = True) -> str | None:
    """Returns the cache key of a lowered graph. It covers no weight, and no number that is an input of the graph."""
    return _key(recording, dict(slots.scalars), "graph", slots, stacks_results, rounds)


def verdict_key(
    recording: Recording, optimizers_scalars: Collection[int], objects: Snapshot, weights: Iterable[Any]
) -> str | None:
    """Returns the cache key of a comparison that has passed.

    It covers the recording, the checksums of the weights, and the code and the settings that eager PyTorch runs. It
    leaves out the batch's elements and the hyperparameters, since those differ between the steps of one run anyway.
    """
    modules = dict(objects.instances(torch.nn.Module))
    settings = [leaf for path, leaf in objects.leaves.items() if type(leaf) is not tuple and path[:-1] in modules]
    functions = [x.__code__ for _, x in objects.instances(FunctionType)]
    code = [_content(x) for x in functions if is_users(x.co_filename)]
    files = {file for location in set(recording.locations) for file, _ in location}
    files.update(getattr(sys.modules.get(type(x).__module__), "__file__", None) or "" for x in modules.values())
    libraries = [_version(file) for file in sorted(files) if not is_users(file)]
    ignored = {*optimizers_scalars, *_returned_scalars(recording)}
    constants = list(map(digest, recording.constants))
    return _key(recording, ignored, "verdict", settings, code, libraries, constants, list(weights))


def _returned_scalars(recording: Recording) -> list[int]:
    """Returns the indices of the Python numbers that the function returns, such as a learning rate."""
    results = set(recording.results.values())
    found: list[int] = []
    for call in recording.calls:
        if call.op is aten.full.default and call.results[0] in results:
            arguments(call, int, found.append)
    return found


def _content(x: Any) -> Any:
    """Describes compiled code without its place in a file."""
    if isinstance(x, CodeType):
        return x.co_code, x.co_names, list(map(_content, x.co_consts))
    return sorted(map(repr, x)) if isinstance(x, frozenset) else x


def _version(file: str) -> tuple[int, int] | None:
    try:
        status = os.stat(file)
    except OSError:
        return None
    return status.st_size, status.st_mtime_ns
