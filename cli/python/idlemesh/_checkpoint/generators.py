"""Saves and restores the random generators of this machine, on which a loader's order and its augmentations depend."""

import base64
import json
import random
import zlib
from collections.abc import Mapping
from typing import Any

import numpy as np
import torch

from .._capture.objects import name_of
from .._capture.snapshot import GENERATORS, Snapshot, get_state, set_state

TORCH = "torch"
_PARTS_OF_LOADER = ("sampler", "batch_sampler", "dataset")


class Generators:
    """The global generators, and those of the user's objects and loaders. Their states are encoded as strings."""

    def __init__(self, objects: Snapshot, loaders: Mapping[str, Any]) -> None:
        found: dict[str, Any] = {TORCH: torch.default_generator, "random": random, "numpy": np.random}
        found |= {name_of(path): x for path, x in objects.instances(GENERATORS)}
        for label, loader in loaders.items():
            attributes = getattr(loader, "__dict__", {})
            owners = {label: loader} | {f"{label}.{part}": attributes.get(part) for part in _PARTS_OF_LOADER}
            for prefix, owner in owners.items():
                own = getattr(owner, "__dict__", {})
                found |= {f"{prefix}.{name}": x for name, x in own.items() if isinstance(x, GENERATORS)}
        self._generators = {name: x for name, x in found.items() if not isinstance(x, random.SystemRandom)}

    def states(self) -> dict[str, str]:
        return {name: _encode(get_state(generator)) for name, generator in self._generators.items()}

    def restore(self, states: Mapping[str, str]) -> None:
        for name in states.keys() & self._generators.keys():
            generator = self._generators[name]
            set_state(generator, _decode(states[name], generator))


def checksum_of(state: str) -> int:
    return zlib.crc32(state.encode())


def _encode(state: Any) -> str:
    if isinstance(state, torch.Tensor):
        return base64.b64encode(state.numpy().tobytes()).decode()
    return json.dumps(state, default=np.ndarray.tolist, separators=(",", ":"))


def _decode(text: str, generator: Any) -> Any:
    if isinstance(generator, torch.Generator):
        return torch.frombuffer(bytearray(base64.b64decode(text)), dtype=torch.uint8)
    state = json.loads(text)
    if isinstance(state, dict):
        return state
    return tuple(tuple(part) if isinstance(part, list) else part for part in state)
