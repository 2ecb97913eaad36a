"""Refuses recorded steps that a run cannot repeat."""

from collections import Counter
from typing import Any

from .._base.errors import Unsupported
from .._base.source import describe
from .._capture.dataflow import Dataflow
from .._capture.objects import Path, name_of
from .._capture.recorder import Recorder
from .._capture.recording import schema_of
from .._capture.state import State, View
from .variants import Phase

_MAX_GROWTH = 3  # A list or a dict may gain a tensor in this many steps.


class StepChecks:
    """Checks each recorded step of a run against the earlier ones."""

    def __init__(self, state: State) -> None:
        self._state = state
        self.discarded: set[str] = set()
        """The gradients that a training step has started with, and has cleared or replaced."""
        self._seeds: dict[Phase, set[int]] = {}  # The last recorded step of each phase has drawn these seeds.
        self._growth: Counter[Path] = Counter()

    def check(self, phase: Phase, before: View, recorder: Recorder) -> None:
        """Refuses what a recorded step must not do, and takes note of its gradients."""
        self._check_growth(before)
        self._check_seed(phase, recorder)
        if phase != "train":
            return
        after = self._state.view.tensors
        self.discarded.update(name for name, tensor in before.tensors.items() if after.get(name) is not tensor)

    def _check_growth(self, before: View) -> None:
        """Refuses a list that collects a tensor from every step, because each step would need a graph of its own."""
        after = self._state.view
        new = (self._state.variables[name] for name in after.tensors.keys() - before.tensors.keys())
        own = (variable.paths[0] for variable in new if not variable.in_optimizer and not variable.is_gradient)
        paths = (path for path in own if path not in before.leaves)
        for owner in {path[:i] for path in paths for i in range(len(path)) if _has_grown(path[:i], before, after)}:
            self._growth[owner] += 1
            if self._growth[owner] > _MAX_GROWTH:
                raise Unsupported(f"{name_of(owner)} collects a tensor from every step; return it as a metric instead")

    def _check_seed(self, phase: Phase, recorder: Recorder) -> None:
        """Refuses a step that would get the same random numbers as the previous one in eager PyTorch.

        That happens if the step calls torch.manual_seed with a constant. The mesh draws new numbers in every step, so
        its results would differ. Numbers that are drawn on the client, or that nothing uses, do no harm.
        """
        earlier = self._seeds.get(phase, set())
        self._seeds[phase] = set(recorder.random_calls)
        repeated = [call.position for seed, call in recorder.random_calls.items() if seed in earlier]
        if not repeated:
            return
        recording = recorder.recording
        needed = set(Dataflow(recording).calls_for([*recording.results.values(), *recording.assigned.values()]))
        for position in repeated:
            if position in needed and schema_of(recording.calls[position].op).is_random:
                raise Unsupported(
                    "the step seeds PyTorch's generator, but the mesh draws new numbers in every step; seed it before "
                    "the run, or draw fixed numbers outside the step, instead of those"
                    + describe(recording.locations[position])
                )


def _has_grown(path: Path, before: View, after: View) -> bool:
    leaves: list[Any] = [before.leaves.get(path), after.leaves.get(path)]
    return all(type(leaf) is tuple and leaf[0] in ("list", "dict") for leaf in leaves) and leaves[0] != leaves[1]
