"""Finds the scalars of a traced optimizer's steps without running the model.

An optimizer that has no kernel, such as RAdam, is recorded like the model. Its step is a fixed graph plus scalars, like
the learning rate and the bias corrections, which it computes in Python and which differ in every step. Without help, no
step with such an optimizer could reuse a trace. A *proxy* is a copy of the optimizer with only one parameter of each
kind. Recording its step gives the same scalars much sooner.
"""

from collections import defaultdict
from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

import numpy as np
import torch

from .._base.tree import Array
from .._capture.environment import WhileRecording
from .._capture.objects import PRIMITIVES, parameters_of
from .._capture.placeholder import Layout, Placeholder, is_stale
from .._capture.recorder import Recorder, Variables
from .._capture.snapshot import Leaf, value_leaf

Group = dict[str, Any]
# These options select CUDA's kernels or its graph capture, so they are turned off for a recording.
KERNEL_OPTIONS = ("fused", "capturable")


def can_have_proxy(optimizer: torch.optim.Optimizer) -> bool:
    """Reports whether an optimizer can be copied, because all that it uses is in its groups and flat dicts of state."""
    own = {name: x for name, x in vars(optimizer).items() if name not in ("param_groups", "state", "defaults")}
    has_own_step = "step" in own and not hasattr(own.pop("step"), "_wrapped_by_lr_sched")
    is_plain = all(type(x) in PRIMITIVES or isinstance(x, dict) and not x for x in own.values())
    values = (x for state in optimizer.state.values() for x in state.values())
    is_flat = all(type(x) in PRIMITIVES or isinstance(x, torch.Tensor) for x in values)
    settings = (x for group in optimizer.param_groups for x in group.values())
    return is_plain and is_flat and not has_own_step and not any(map(_is_on_device, settings))


def copy_settings(group: Group) -> Group:
    """Returns a copy of a parameter group that a step can change, even if the group counts in a tensor."""
    return {key: x.clone() if isinstance(x, torch.Tensor) else x for key, x in group.items()}


def _is_on_device(x: Any) -> bool:
    """Reports whether a value of an optimizer is a tensor that the mesh computes, and not a counter or a setting."""
    return isinstance(x, torch.Tensor) and (x.dim() > 0 or is_stale(x))


def _counters(state: Mapping[str, Any]) -> dict[str, Any]:
    """Returns a copy of the values in a parameter's state that Python computes."""
    return {key: x.clone() if isinstance(x, torch.Tensor) else x for key, x in state.items() if not _is_on_device(x)}


def _leaf(counter: Any) -> Leaf:
    return value_leaf(counter) if isinstance(counter, torch.Tensor) else counter


class _OwnTensors:
    """Tells a recorder about the tensors of a proxy."""

    def name_of(self, tensor: torch.Tensor) -> str | None:
        return str(id(tensor)) if _is_on_device(tensor) else None

    def is_known(self, name: str) -> bool:
        return False

    def is_on_host(self, tensor: torch.Tensor) -> bool:
        return True


class ProxyStep(NamedTuple):
    """What proxies have done in one step: a value that identifies their calls, and the scalars of those calls."""

    signature: Hashable
    scalars: Array


class _Kind(NamedTuple):
    """Parameters that an optimizer treats alike."""

    members: tuple[int, ...]
    """Their indices among the optimizer's parameters."""
    group: int
    """The index of their parameter group."""
    stand_in: Placeholder
    """The one parameter that the proxy has for all of them."""


class ProxyOptimizer:
    """A copy of an optimizer with one placeholder for each kind of parameter.

    Parameters are of one kind if they have the same group, shape and attributes, and equal counters.
    """

    def __init__(self, optimizer: torch.optim.Optimizer, new_recorder: Callable[[Variables], Recorder]) -> None:
        self._original, self._new_recorder = optimizer, new_recorder
        self._parameters = parameters_of(optimizer)
        numbers = [number for number, group in enumerate(optimizer.param_groups) for _ in group["params"]]
        kinds: dict[Hashable, list[int]] = defaultdict(list)
        for index, (number, parameter) in enumerate(zip(numbers, self._parameters)):
            state = optimizer.state.get(parameter, {})
            described = tuple((key, _is_on_device(x) or _leaf(x)) for key, x in state.items())
            marks = tuple((name, x if type(x) in PRIMITIVES else id(x)) for name, x in vars(parameter).items())
            kinds[number, parameter.shape, parameter.dtype, parameter.requires_grad, marks, described].append(index)

        self._proxy = object.__new__(type(optimizer))
        vars(self._proxy).update(vars(optimizer), state=defaultdict(dict))
        self._kinds: list[_Kind] = []
        for members in kinds.values():
            parameter = self._parameters[members[0]]
            stand_in = _like(parameter).requires_grad_(parameter.requires_grad)
            vars(stand_in).update(vars(parameter))
            state = optimizer.state.get(parameter, {})
            self._proxy.state[stand_in] = {key: _like(x) for key, x in state.items() if _is_on_device(x)}
            self._proxy.state[stand_in] |= _counters(state)
            self._kinds.append(_Kind(tuple(members), numbers[members[0]], stand_in))
        # This has the counters of each kind, by its members.
        self._committed: dict[tuple[int, ...], dict[str, Any]] = {}

    def step(self, groups: Sequence[Group], with_gradient: frozenset[int]) -> ProxyStep | None:
        """Takes a step with the given settings, and changes them as the optimizer would.

        It returns None if only some parameters of a kind have a gradient, or if the proxy cannot take the step.
        """
        own = [copy_settings(group) for group in groups]
        for group in own:
            group.update(dict.fromkeys(filter(group.get, KERNEL_OPTIONS), False), params=[])
        for members, number, stand_in in self._kinds:
            if not (with_gradient.issuperset(members) or with_gradient.isdisjoint(members)):
                return None
            stand_in.grad = _like(stand_in) if members[0] in with_gradient else None
            own[number]["params"].append(stand_in)
        self._proxy.param_groups = own

        recorder = self._new_recorder(_OwnTensors())
        try:
            with WhileRecording(recorder), recorder:
                type(self._proxy).step(self._proxy)  # type: ignore[call-overload, unused-ignore]
        except Exception:  # noqa: BLE001  # The optimizer itself takes the step, and raises any error of its own.
            return None
        for group, changed in zip(groups, own):
            group.update((key, x) for key, x in changed.items() if key not in ("params", *KERNEL_OPTIONS))
        recording = recorder.finish()
        constants = tuple(value_leaf(constant) for constant in recording.constants)
        return ProxyStep((tuple(recording.calls), constants), np.array(recording.scalars, np.float64))

    def commit(self) -> dict[tuple[str, str], Leaf]:
        """Accepts the steps so far, and returns the counters of all parameters by their paths in the optimizer."""
        self._committed = {members: _counters(self._proxy.state[stand_in]) for members, _, stand_in in self._kinds}
        leaves = {}
        for members, counters in self._committed.items():
            for key, counter in counters.items():
                leaves.update(dict.fromkeys(((f".state[{i}]", f"[{key!r}]") for i in members), _leaf(counter)))
        return leaves

    def write_back(self) -> None:
        """Gives the optimizer the counters of the steps that were committed."""
        for members, counters in self._committed.items():
            for index in members if counters else ():
                self._original.state[self._parameters[index]].update(_counters(counters))


def _like(tensor: torch.Tensor) -> Any:
    return Placeholder(Layout.of_shape(tuple(tensor.shape), tensor.dtype), object())


@dataclass(frozen=True)
class ScalarMapping:
    """Maps the scalars of the traced optimizers to those of their proxies, so that the proxies can predict them.

    It pairs the scalars by their values in one recorded step. Several scalars of the proxies may be equal there by
    chance, so the mapping holds only for the steps in which those are all still equal.
    """

    signature: Hashable
    first_equal: Array
    """For each scalar of the proxies, the index of the first one with the same value."""
    targets: Array
    """The index in Recording.scalars of each scalar that the optimizers compute."""
    sources: Array
    """For each target, an index into the scalars of the proxies."""

    @staticmethod
    def of(proxies: ProxyStep, scalars: Sequence[float], targets: Sequence[int]) -> "ScalarMapping | None":
        """Pairs the scalars at the targets with those of the proxies. It returns None if one has no equal there."""
        first: dict[float, int] = {}
        first_equal = [first.setdefault(value, i) for i, value in enumerate(proxies.scalars.tolist())]
        if not all(scalars[target] in first for target in targets):
            return None
        sources = [first[scalars[target]] for target in targets]
        return ScalarMapping(
            proxies.signature, np.array(first_equal, int), np.array(targets, int), np.array(sources, int)
        )

    def predict(self, proxies: ProxyStep, earlier: Array) -> Array | None:
        """Returns an earlier step's scalars with the proxies' new values filled in.

        It returns None if the proxies have made other calls than when the mapping was made.
        """
        if proxies.signature != self.signature or not np.array_equal(
            proxies.scalars[self.first_equal], proxies.scalars
        ):
            return None
        scalars = np.array(earlier, np.float64)
        scalars[self.targets] = proxies.scalars[self.sources]
        return scalars
