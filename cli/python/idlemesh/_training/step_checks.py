"""Refuses recorded steps that a run cannot repeat."""

from collections import Counter
from typing import Any

from .._base.errors import Unsupported, warn
from .._capture.objects import Path, name_of
from .._capture.recorder import Recorder
from .._capture.recording import Recording
from .._capture.state import State, View
from .variants import Phase

_MAX_GROWTH = 3  # steps in which a list may gain a tensor


class StepChecks:
    """Checks each recorded step of a run against the earlier ones."""

    def __init__(self, state: State, *, is_train: bool) -> None:
        self._state, self._is_train = state, is_train
        self.discarded: set[str] = set()
        """The gradients that a training step has started with, and has cleared or replaced."""
        self._first_draws: dict[Phase, int] = {}
        self._growth: Counter[Path] = Counter()

    def check(self, phase: Phase, before: View, recorder: Recorder) -> None:
        """Refuses what a recorded step must not do, and takes note of its gradients."""
        self._check_growth(before)
        self._check_seed(phase, recorder.first_draw, recorder.recording)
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

    def _check_seed(self, phase: Phase, first_draw: int | None, recording: Recording) -> None:
        if first_draw is None or recording.has_host_draws():
            return
        if self._first_draws.get(phase) == first_draw:
            message = "the step seeds PyTorch's generator, but the mesh draws new numbers in every step"
            if not self._is_train:
                raise Unsupported(message + "; draw them once, outside the step")
            warn(message)
        self._first_draws[phase] = first_draw


def _has_grown(path: Path, before: View, after: View) -> bool:
    leaves: list[Any] = [before.leaves.get(path), after.leaves.get(path)]
    return all(type(leaf) is tuple and leaf[0] in ("list", "dict") for leaf in leaves) and leaves[0] != leaves[1]
