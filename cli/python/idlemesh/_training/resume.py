"""Sets the user's objects up for a run, which may continue a checkpoint.

A further stage starts from the checkpoint's values. A call that finishes an interrupted run starts from the values
before that run instead, and repeats its Python code up to the checkpoint, since only that brings a loader there.

Neither writes to the user's tensors. Recording needs no elements, so the user's tensors serve as *stand-ins* for the
checkpoint's, which may stay on the mesh.
"""

import hashlib
import math
import secrets
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace

import numpy as np
import torch

from .._base.errors import InvalidInput, listed, warn
from .._capture.objects import Finder, Path, is_below, members, name_of, set_members
from .._capture.side_effects import is_plain_value
from .._capture.snapshot import Leaf, Snapshot
from .._capture.state import Variable
from .._checkpoint import edits, origins
from .._checkpoint.checkpoint import SMALL_BYTES, Checkpoint, Header, StateFile
from .._checkpoint.generators import Generators, checksum_of
from .._checkpoint.load import Loader
from .._checkpoint.origins import Origin, Source
from .epochs import Loop

Elements = StateFile | torch.Tensor

_MAX_CARRIED_ELEMENTS = 1 << 16  # A larger parameter that the user has frozen after a load becomes a constant.


class Start:
    """What a run starts from. Its methods change the user's objects, which the caller must restore afterwards."""

    def __init__(self, loop: Loop, objects: Snapshot, generators: Generators) -> None:
        self._loop, self._generators = loop, generators
        self._loaded = origins.origin_of(found.tensor for found in objects.tensors)
        self._checkpoint: Checkpoint | None = None
        # This says which of the checkpoint's tensors each stand-in is for, by its ID.
        self._sources: dict[int, Source] = {}
        self.loader: Loader | None = None
        self.header = Header(key=secrets.token_hex(8), plan=(loop.epochs, loop.length), seed=_seed_of(loop))
        self.inherited: Collection[Path] = ()
        """The paths of the values that the run's predecessors have changed."""
        self.edited: Collection[Path] = ()
        """The paths of the tensors whose elements are the user's, and not the checkpoint's."""

    def follow_load(self) -> None:
        """Continues the checkpoint that was loaded into the objects, if there is one."""
        if self._loaded is not None:
            self._succeed(self._loaded)

    def follow(self, checkpoint: Checkpoint) -> None:
        """Starts a further stage from a checkpoint."""
        if checkpoint.position.evaluating:
            raise InvalidInput("the run has ended within a validation; call its load, and leave out resume")
        run, finder = Origin.of(checkpoint), Finder(self._loop.roots)
        current = edits.current_leaves(run.leaves, finder)
        spared = edits.foreign_optimizers(run.header, finder) | edits.own_schedules(run.header, finder)
        changed = edits.edited_values(run, self._loaded, current)
        values = [path for path in changed if not edits.are_equal(current[path], run.leaves[path])]
        self.edited = edits.edited_tensors(run, self._loaded, finder)
        settings = edits.other_settings(run.header, finder)
        _warn_of_edits(path for path in (*self.edited, *values, *settings) if not is_below(path, spared))
        self._apply(checkpoint, run.leaves, {path: current[path] for path in values}, spared.union(self.edited))
        run.add_outdated(current)
        self._succeed(run)

    def rewind(self, checkpoint: Checkpoint, calls: int) -> None:
        """Sets the objects back to the start of an interrupted run, so that its Python code can be repeated.

        calls is the number of calls up to the checkpoint. What the user has changed since loading that checkpoint takes
        effect after those calls.
        """
        run, finder = Origin.of(checkpoint), Finder(self._loop.roots)
        settings = dict(run.header.settings)
        current = edits.current_leaves(settings | run.leaves, finder)
        values = {path: current[path] for path in edits.edited_values(run, self._loaded, current)}
        late = {}
        if self._loaded is not None and self._loaded.header.key == run.header.key:
            late = {path: values.pop(path) for path in list(values) if path in self._loaded.loaded}
        elif _has_advanced(checkpoint, current):
            values = {path: leaf for path, leaf in values.items() if not is_below(path, dict(run.header.hosts))}
        self.edited = edits.edited_tensors(run, self._loaded, finder)
        originals = set(run.header.originals.values())
        structural = [path for path, leaf in late.items() if not is_plain_value(leaf)]
        structural += [path for path in self.edited if path not in originals]
        structural += edits.foreign_optimizers(run.header, finder)
        if structural:
            raise InvalidInput(
                f"the run cannot be finished with another {name_of(structural[0])}; "
                "to train on from its state, load that and leave out resume"
            )
        _warn_of_edits([*self.edited, *late])
        first = {path: settings[path] for path in late if path in settings} | checkpoint.history.first_leaves()
        self._apply(checkpoint, first, values, ())
        run.add_outdated({path: leaf for path, leaf in current.items() if path in first})

        header, earlier = self.header, run.header
        if self._loop.seed is None and earlier.seed is not None:
            header.seed = earlier.seed
        header.first_stream, header.first_accumulated = earlier.first_stream, earlier.first_accumulated
        header.generators, header.outdated = earlier.generators, list(run.outdated.items())
        header.edits = [*earlier.edits, (calls, list(late.items()))] if late else earlier.edits
        header.moved = earlier.moved
        self.inherited = dict(earlier.inherited)
        self._generators.restore({name: states.first for name, states in earlier.generators.items()})

    def _apply(
        self, checkpoint: Checkpoint, leaves: Mapping[Path, Leaf], own: Mapping[Path, Leaf], spared: Collection[Path]
    ) -> None:
        """Writes a checkpoint's Python values, the leaves, to the user's objects.

        The paths in own keep the values that the user has set since the run, and so does everything below a spared
        path. A dict to which the user has added a key still gets its other items.
        """

        def stand_in(name: str) -> torch.Tensor:
            shape = checkpoint.shape_of(name)
            is_small = 4 * math.prod(shape) < SMALL_BYTES // 2
            return checkpoint.tensors[name] if is_small else torch.zeros(()).expand(shape)

        loaded = self._loaded
        is_loaded = loaded is not None and loaded.header.key == checkpoint.header.key
        if loaded and is_loaded and loaded.next_stream != checkpoint.next_stream:
            warn("resume replaces the checkpoint that was loaded by another; leave it out to train on from the first")
        # Objects that have the run's tensors already have got any other frozen weights from the user.
        edits.check_frozen(checkpoint.header, Finder(self._loop.roots), is_strict=not is_loaded)
        replaced = {path for path, leaf in own.items() if edits.kind_of(leaf) != "dict"}
        self.loader = Loader(self._loop.roots, checkpoint, stand_in, replaced.union(spared))
        self.loader.apply({path: leaf for path, leaf in leaves.items() if path not in own})
        self.loader.refuse_lost()
        self._checkpoint = checkpoint
        self._sources = {id(tensor): source for source, tensor in self.loader.tensors.items()}

    def _succeed(self, run: Origin) -> None:
        """Continues from an earlier run in what the objects cannot hold, such as its seed and its random streams."""
        loop, earlier = self._loop, run.header
        self.header = replace(
            self.header,
            first_stream=run.next_stream,
            first_accumulated=run.accumulated if loop.devices == 1 else 0,
            generators=earlier.generators,
            moved=earlier.moved,
            outdated=list(run.outdated.items()),
        )
        if loop.seed is None and earlier.torch_seed == torch.initial_seed():
            self.header.seed = earlier.seed
        self.inherited = run.leaves
        states = self._generators.states()
        for name, (_, last, outdated) in earlier.generators.items():
            if name in states and checksum_of(states[name]) in outdated:
                self._generators.restore({name: last})
        numbers = {path: leaf[1] for path, leaf in run.leaves.items() if edits.is_number(leaf)}
        # The name of such a variable ends with its type and its shape.
        _compute_in_float32([path for path in numbers if not numbers[path].endswith(" float64[]")], Finder(loop.roots))

    def is_stand_in(self, variable: Variable) -> bool:
        return any(id(tensor) in self._sources for tensor in variable.originals or ())

    def carries(self, variable: Variable) -> bool:
        """Reports whether a predecessor has changed a variable, so that this run's checkpoints must have it too."""
        if not variable.originals:
            return False
        tensor = variable.originals[0]
        if self.is_stand_in(variable) or variable.paths[0] in self.inherited or origins.has_exact(tensor):
            return True
        is_constant = isinstance(tensor, torch.nn.Parameter) and tensor.numel() >= _MAX_CARRIED_ELEMENTS
        return origins.was_loaded(tensor) and not is_constant

    def elements_of(self, variable: Variable) -> Elements | None:
        """Returns the first value of a variable, or None if a step creates it."""
        if variable.originals is None:
            return None
        sources = [self._sources.get(id(tensor)) for tensor in variable.originals]
        name = _whole(variable, sources)
        if self._checkpoint and name:
            return self._checkpoint.elements_of(name)
        tensors = [self._exact(tensor, source) for tensor, source in zip(variable.originals, sources)]
        return torch.stack(tensors) if variable.is_stacked else tensors[0]

    def _exact(self, tensor: torch.Tensor, source: Source | None) -> torch.Tensor:
        if source is None or self._checkpoint is None:
            return origins.exact_elements(tensor)
        return source.select(self._checkpoint.tensors[source.name])


def _whole(variable: Variable, sources: list[Source | None]) -> str | None:
    """Returns the name of the checkpoint's variable that can be used unchanged as a variable's first value, or None."""
    rows = range(len(sources)) if variable.is_stacked else [None]
    first = sources[0]
    return first.name if first and sources == [Source(first.name, row) for row in rows] else None


def _seed_of(loop: Loop) -> int:
    """Returns a new run's seed. It draws nothing, so that the loader shuffles as it would in a local loop."""
    if loop.seed is not None:
        return loop.seed % 2**32
    return int.from_bytes(hashlib.sha256(torch.get_rng_state().numpy().tobytes()).digest()[:4], "little")


def _warn_of_edits(paths: Iterable[Path]) -> None:
    names = list(map(name_of, paths))
    if names:
        warn(f"the run continues with your values of {listed(names)}, and not with those of its checkpoint")


def _has_advanced(checkpoint: Checkpoint, current: Mapping[Path, Leaf]) -> bool:
    """Reports whether the user's schedulers and rates are not at the run's start, but at the checkpoint or the end.

    train advances them to the end when it submits a run, and that must not count as an edit of the user's.
    """
    hosts = dict(checkpoint.header.hosts)
    changing = (path for path in current if path in checkpoint.leaves)
    paths = (path for path in changing if is_below(path, hosts) and is_plain_value(current[path]))
    settings = [path for path in paths if not any(label.startswith(".state[") for label in path)]
    last, _ = checkpoint.history.after(checkpoint.history.samples)
    first = checkpoint.history.first_leaves()
    values = [[leaves.get(path) for path in settings] for leaves in (current, first, checkpoint.leaves, last)]
    return len(settings) > 1 and values[0] != values[1] and values[0] in values[2:]


def _compute_in_float32(paths: Iterable[Path], finder: Finder) -> None:
    """Turns the Python floats at some paths, which the mesh has computed, into NumPy's float32.

    Python then rounds its arithmetic on them as the mesh would have, so a resumed run gives the bits of an uncut one.
    """
    for path in paths:
        owner, number = finder.find(path[:-1]), finder.find(path)
        if type(number) is float and not isinstance(owner, tuple):
            set_members(owner, (members(owner) or {}) | {path[-1]: np.float32(number)})
