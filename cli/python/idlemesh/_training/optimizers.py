"""Takes the steps of schedulers, and computes the scalars of optimizers, on this machine.

These objects change in every step, so a guard on them would never hold. They are therefore left out of the guards, and
a replay calls their step methods again. That is right only if the user's code does nothing else with them. A step that
also reads or changes their *settings*, such as the learning rate, is recorded every time.

SGD, Adam and AdamW are *fused*: the runner has a kernel for them, which takes a row of hyperparameters. Any other
optimizer is *traced* like the model.
"""

import functools
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import numpy as np
import torch

from .._base.errors import Unsupported
from .._base.source import here
from .._base.tree import Array
from .._capture.environment import compiling
from .._capture.fused_optimizers import ROW_LENGTH, Bucket, FusedOptimizer, is_fused
from .._capture.objects import Path, is_optimizer, name_of, parameters_of
from .._capture.placeholder import Layout, refuse
from .._capture.recorder import Recorder, Variables
from .._capture.side_effects import changed_names
from .._capture.snapshot import Leaf, Snapshot, value_leaf
from .._capture.state import LRScheduler, State, Variable, View
from .._checkpoint.edits import describe_optimizer
from .optimizer_proxy import KERNEL_OPTIONS, Group, ProxyOptimizer, ProxyStep, can_have_proxy, copy_settings
from .slowness import Cause

_ROW = Layout((ROW_LENGTH,), (1,), 0, torch.float32)


class StepCall(NamedTuple):
    """A call of step on a scheduler or an optimizer."""

    path: Path
    args: Any
    """A scheduler's arguments, a fused optimizer's buckets, or which of a traced one's parameters have gradients."""


@dataclass
class OptimizerEffects:
    """What one step has done with the optimizers and the schedulers."""

    calls: list[StepCall] = field(default_factory=list)
    order: list[tuple[Path, Any]] = field(default_factory=list)
    """The same calls as an audit compares them.

    Each has a scheduler's arguments, or else the number of the user's own ATen calls before the optimizer's step.
    """
    optimizer_calls: set[int] = field(default_factory=set)
    """The indices into Recording.calls of what the optimizers have done."""
    rows: list[Array] = field(default_factory=list)
    """The hyperparameters of the fused updates."""
    changes: dict[Path, Leaf] = field(default_factory=dict)
    """The changes to the fused optimizers' state, for the journal."""
    states: dict[str, torch.Tensor] = field(default_factory=dict)
    """The new value of each state variable of the fused optimizers, while a step is recorded."""
    traced: list[tuple[StepCall, list[Group]]] = field(default_factory=list)
    """The recorded steps of traced optimizers, with the settings that they had."""
    traced_scalars: list[int] = field(default_factory=list)
    """The indices into Recording.scalars of the numbers that the traced optimizers have computed."""
    proxies: list[ProxyStep | None] = field(default_factory=list)
    obstacle: Cause | None = None
    """Why the step cannot be replayed by only calling the step methods again, or None if it can."""

    @property
    def is_repeatable(self) -> bool:
        return self.obstacle is None

    def joined_proxies(self) -> ProxyStep | None:
        """Returns the steps of all proxies as one, or None if a proxy could not follow."""
        steps = [step for step in self.proxies if step is not None]
        if len(steps) < len(self.proxies):
            return None
        return ProxyStep(tuple(step.signature for step in steps), np.concatenate([[], *(x.scalars for x in steps)]))


def _only_settings(x: Any, found: dict[str, Any]) -> dict[str, Any]:
    """Limits a snapshot of schedulers and parameter groups, so that it does not follow them into the model."""
    is_model = isinstance(x, list) and x and isinstance(x[0], torch.nn.Parameter)
    return {} if is_model or callable(x) or isinstance(x, torch.optim.Optimizer) else found


def _identities(snapshot: Snapshot) -> dict[Path, Any]:
    """Returns what must not change about each optimizer and scheduler during a run."""
    found: dict[Path, Any] = {path: id(x) for path, x in snapshot.instances(LRScheduler)}
    for path, x in snapshot.instances(torch.optim.Optimizer):
        if is_optimizer(x):
            found[path] = id(x), is_fused(x), id(x.state), *map(id, x.param_groups), *map(id, parameters_of(x))
    return found


class Optimizers:
    """The optimizers and the schedulers of a state."""

    def __init__(self, state: State, new_recorder: Callable[[Variables], Recorder]) -> None:
        snapshot = state.view.snapshot
        self._state, self._new_recorder = state, new_recorder
        self._proxies: dict[Path, ProxyOptimizer] = {}
        self._optimizers = {path: x for path, x in snapshot.instances(torch.optim.Optimizer) if is_optimizer(x)}
        self._fused = {path: FusedOptimizer(x) for path, x in self._optimizers.items() if is_fused(x)}
        self._schedulers = dict(snapshot.instances(LRScheduler))
        self._updated: set[int] = set()  # This has the IDs of the parameters that have had a gradient in a step.
        self._identities = _identities(snapshot)
        self._sizes = self._group_counts()
        # The journal already says where these state variables of fused optimizers belong.
        self._journaled: set[str] = set()
        self._is_probing = False
        self.has_trained = False
        """Whether an optimizer has had a learning rate other than zero."""
        self._subclasses: dict[Path, type] = {}
        self._active: tuple[Recorder, OptimizerEffects]
        # This is positive within the optimizers' and schedulers' own methods, whose uses of attributes are not the
        # user's.
        self._depth = 0
        self.settings = self._look()
        """The optimizers' parameter groups and the schedulers, as of the last refresh."""
        self.leaves = self._leaves()

    @property
    def all_fused(self) -> bool:
        return len(self._fused) == len(self._optimizers)

    def refresh(self) -> None:
        if not self.settings.is_current():
            self.settings = self._look()
            self.leaves = self._leaves()
        if self._group_counts() != self._sizes:
            self.require_same()
        if not self.has_trained:
            groups = [group for optimizer in self._optimizers.values() for group in optimizer.param_groups]
            self.has_trained = not groups or any(type(x.get("lr")) not in (int, float) or x["lr"] for x in groups)

    def _group_counts(self) -> list[tuple[int, int]]:
        return [(id(optimizer.state), len(optimizer.param_groups)) for optimizer in self._optimizers.values()]

    def require_same(self) -> None:
        """Refuses a new optimizer or scheduler, which no other process could create when it loads the run."""
        now = _identities(self._state.view.snapshot)
        for path in now | self._identities:
            if now.get(path) != self._identities.get(path):
                raise Unsupported(
                    f"{name_of(path)} is replaced, reset or given new parameters during the run; create all optimizers "
                    "and schedulers before it and list them in state, or make that change between two runs"
                )

    def descriptions(self) -> list[tuple[Path, str]]:
        return [(path, describe_optimizer(target)) for path, target in (self._optimizers | self._schedulers).items()]

    def numbers(self) -> dict[Path, Leaf]:
        """Returns the numbers in the parameter groups and the schedulers, and those bound to a schedule's function."""
        numbers = dict(self.leaves)
        for path, function in self.settings.instances(functools.partial):
            numbers |= {(*path, ".keywords", f"[{key!r}]"): x for key, x in function.keywords.items()}
        return {path: x for path, x in numbers.items() if type(x) in (int, float)}

    def initial_leaves(self) -> dict[Path, Leaf]:
        """Describes the state of the fused optimizers before the run."""
        leaves: dict[Path, Leaf] = {}
        for path, fused in self._fused.items():
            for index, count in enumerate(fused.counts.tolist()):
                if fused.initial_state(index) is not None:
                    leaves |= _places(self._state_variable(path, index))
                if fused.is_adam and count:
                    leaves[_count_paths(path, (index,))[0]] = _count_leaf(count)
        return leaves

    def never_updated(self) -> list[str]:
        """Names the parameters that require a gradient, but had none whenever their optimizer took a step."""
        parameters = (p for optimizer in self._optimizers.values() for p in parameters_of(optimizer))
        missed = (p for p in parameters if p.requires_grad and id(p) not in self._updated)
        return list(dict.fromkeys(self._state.name_of(p) or "?" for p in missed))

    def repeat(self, calls: Sequence[StepCall], accept: Callable[[OptimizerEffects], bool]) -> OptimizerEffects | None:
        """Calls the step methods that a recorded step has called, and returns their effects.

        If the recorded buckets no longer fit, or the function accept rejects the effects, it undoes the calls and
        returns None.
        """
        step, rewind = OptimizerEffects(), self._rewinder()
        if not self._make_calls(calls, step) or not accept(step):
            self.settings.restore()
            rewind()
            return None
        for path in self._proxies.keys() & {call.path for call in calls}:
            step.changes |= {(*path, *inner): leaf for inner, leaf in self._proxies[path].commit().items()}
        return step

    def _make_calls(self, calls: Sequence[StepCall], step: OptimizerEffects) -> bool:
        for path, args in calls:
            if path in self._schedulers:
                self._schedulers[path].step(*args)
            elif path not in self._fused:
                step.proxies.append(self._proxy(path).step(self._optimizers[path].param_groups, args))
            elif self._fused[path].fits(args):
                step.rows += [row for bucket in args for row in self._advance(path, bucket, step)]
            else:
                return False
        return True

    def reachable_changes(self, before: View) -> list[str]:
        """Names the Python values that a step has changed, and that a scheduler's or an optimizer's code can read.

        A replay calls the step methods before it applies the side effects, so those methods would read the old values.
        """
        if not changed_names(before.leaves, self._state.view.leaves):
            return []
        roots: dict[Path, Any] = dict(self._schedulers)
        roots |= {(*path, ".__mro__"): type(x).__mro__ for path, x in (self._optimizers | self._schedulers).items()}
        ignored = set(map(id, self._optimizers.values()))
        after = Snapshot(roots, ignored=ignored).leaves
        with before.snapshot.restored():
            return changed_names(Snapshot(roots, ignored=ignored).leaves, after)

    def _rewinder(self) -> Callable[[], None]:
        """Returns a function that gives the fused optimizers the counts of steps that they have now."""
        counts = [(fused, fused.counts.copy()) for fused in self._fused.values()]

        def rewind() -> None:
            for fused, earlier in counts:
                fused.counts = earlier.copy()

        return rewind

    @contextmanager
    def probing(self, steps_schedulers: bool = False) -> Iterator[None]:
        """Surrounds a trial, and restores the fused optimizers' counts afterwards.

        Unless steps_schedulers is set, the schedulers take no step, because one at the end of its schedule may raise.
        """
        journaled = set(self._journaled)
        self._is_probing = not steps_schedulers
        rewind = self._rewinder()
        try:
            yield
        finally:
            self._journaled, self._is_probing = journaled, False
            rewind()

    def prepare_recording(self, with_proxies: bool) -> None:
        """Copies the proxies' counters to the traced optimizers, so that a step can be recorded.

        With with_proxies, it also makes new proxies for step_proxies.
        """
        for proxy in self._proxies.values():
            proxy.write_back()
        self._proxies = {}
        for path in self._optimizers.keys() - self._fused.keys() if with_proxies else ():
            if can_have_proxy(self._optimizers[path]):
                self._proxy(path)

    def step_proxies(self, step: OptimizerEffects) -> None:
        """Lets the proxies take a step that was recorded."""
        for call, groups in step.traced:
            proxy = self._proxies.get(call.path)
            step.proxies.append(None if proxy is None else proxy.step(groups, call.args))

    def drop_proxies(self) -> None:
        """Forgets the proxies after a recorded step, which has advanced the optimizers themselves."""
        self._proxies = {}

    def _proxy(self, path: Path) -> ProxyOptimizer:
        if path not in self._proxies:
            self._proxies[path] = ProxyOptimizer(self._optimizers[path], self._new_recorder)
        return self._proxies[path]

    @contextmanager
    def watching(self, recorder: Recorder, step: OptimizerEffects) -> Iterator[None]:
        """Intercepts the step methods of the optimizers and the schedulers while the user's step is recorded.

        It notes their effects in the argument step. Any other use of those objects keeps the step from being replayed.
        """
        view = self._state.view
        view.on_host.update(id(found.tensor) for found in self.settings.tensors)
        # If the user's code has its own reference to a parameter group, it can change the group without being noticed.
        for key, (path, x) in self.settings.objects.items():
            if key in view.snapshot.objects and isinstance(x, (dict, list)) and x:
                alias = name_of(view.snapshot.objects[key][0])
                step.obstacle = Cause(f"{alias} refers to {name_of(path)}; keep no reference to that")
        self._active = recorder, step
        with ExitStack() as undo:
            for path, target in (self._optimizers | self._schedulers).items():
                undo.callback(setattr, target, "__class__", type(target))
                target.__class__ = self._instrumented(path, type(target))
            yield

    def _look(self) -> Snapshot:
        roots: dict[Path, Any] = dict(self._schedulers)
        for path, optimizer in self._optimizers.items():
            roots |= {(*path, f".param_groups[{i}]"): group for i, group in enumerate(optimizer.param_groups)}
        # This runs after every step of a scheduler, and listing an optimizer's members would take most of the time.
        return Snapshot(roots, _only_settings, in_optimizer=True, ignored=set(map(id, self._optimizers.values())))

    def _leaves(self) -> dict[Path, Leaf]:
        return self.settings.leaves | {path: value_leaf(tensor) for path, tensor, _ in self.settings.tensors}

    def _instrumented(self, path: Path, kind: type) -> type:
        """Returns a subclass that notices each use of an attribute."""

        def get(target: Any, name: str) -> Any:
            return self._attribute(path, name, kind.__getattribute__(target, name))  # type: ignore[call-arg]

        def set(target: Any, name: str, value: Any) -> None:
            if not self._depth and name != "__class__":
                self._note_use(path, name)
            kind.__setattr__(target, name, value)  # type: ignore[call-arg]

        if path not in self._subclasses:
            methods = {"__getattribute__": get, "__setattr__": set, "__slots__": ()}
            self._subclasses[path] = type(kind.__name__, (kind,), methods)
        return self._subclasses[path]

    def _note_use(self, path: Path, name: str) -> None:
        """Marks the step as one that cannot be replayed, because it uses an attribute that no guard covers."""
        step = self._active[1]
        if step.obstacle is None:
            text = f"the step uses {name_of(path)}.{name}; leave the settings to a scheduler or to the loader"
            step.obstacle = Cause(text, here())

    def _attribute(self, path: Path, name: str, value: Any) -> Any:
        """Returns what the user's step gets for an attribute of an optimizer or a scheduler.

        The methods step and zero_grad are intercepted. Using another attribute keeps the step from being replayed.
        """
        if self._depth or name.startswith("__") and name != "__dict__":
            return value
        if name == "zero_grad":
            return self._wrapped(value, value)
        if name == "step" and path in self._schedulers:
            return self._wrapped(value, functools.partial(self._scheduler_step, path, value))
        if name == "step" and path in self._fused:
            return functools.update_wrapper(functools.partial(self._fused_step, path), value)
        if name == "step":
            return functools.update_wrapper(functools.partial(self._traced_step, path, value), value)
        if name == "state" and path in self._fused:
            refuse("the step cannot use the state of SGD, Adam or AdamW, which their kernels keep on the mesh")
        self._note_use(path, name)
        return value

    def _wrapped(self, original: Callable[..., Any], function: Callable[..., Any]) -> Callable[..., Any]:
        @functools.wraps(original)
        def call(*args: Any, **kwargs: Any) -> Any:
            with self._inside():
                return function(*args, **kwargs)

        return call

    @contextmanager
    def _inside(self) -> Iterator[None]:
        self._depth += 1
        try:
            with compiling(False):
                yield
        finally:
            self._depth -= 1

    def _scheduler_step(self, path: Path, original: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        step = self._active[1]
        if kwargs or not all(map(_is_plain, args)):
            step.obstacle = Cause("a scheduler's step gets other arguments than numbers without keywords", here())
        step.calls.append(StepCall(path, args if step.is_repeatable else ()))
        step.order.append(step.calls[-1])
        return None if self._is_probing else original(*args, **kwargs)

    @contextmanager
    def _optimizing(self, path: Path) -> Iterator[None]:
        recorder, step = self._active
        first = len(recorder.recording.calls)
        step.order.append((path, first - len(step.optimizer_calls)))
        yield
        step.optimizer_calls.update(range(first, len(recorder.recording.calls)))

    def _traced_step(self, path: Path, original: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        """Records an optimizer's own step as ordinary calls, and notes which scalars belong to it."""
        (recorder, step), optimizer = self._active, self._optimizers[path]
        first_scalar, first_read = len(recorder.recording.scalars), len(recorder.recording.reads)
        with self._inside():
            parameters, groups = parameters_of(optimizer), optimizer.param_groups
            call = StepCall(path, frozenset(i for i, p in enumerate(parameters) if p.grad is not None))
            is_simple = all(x is None for x in (*args, *kwargs.values())) and can_have_proxy(optimizer)
        step.calls.append(call)
        if is_simple:
            with torch._C._DisableTorchDispatch():
                step.traced.append((call, [copy_settings(group) for group in groups]))
        else:
            step.obstacle = Cause("the optimizer has a closure or hooks, or wraps another", here())

        # A closure or an inner optimizer is part of the step like the user's code, and must stay watched.
        with self._inside() if is_simple else compiling(False), self._optimizing(path), ExitStack() as undo:
            for group in groups:
                for option in filter(group.get, KERNEL_OPTIONS):
                    undo.callback(group.__setitem__, option, True)
                    group[option] = False
            result = original(*args, **kwargs)
        step.traced_scalars += range(first_scalar, len(recorder.recording.scalars))
        del recorder.recording.reads[first_read:]  # An optimizer reads its own counters, which differ in every step.
        self._updated.update(id(parameters[index]) for index in call.args)
        self._updated.update(id(p) for p in parameters if p.grad is not None)
        return result

    def _fused_step(self, path: Path, closure: Callable[[], Any] | None = None) -> Any:
        """Replaces the step of an optimizer that has a kernel. Its hyperparameters become inputs of the graph."""
        with torch.enable_grad():
            loss = None if closure is None else closure()
        (recorder, step), fused = self._active, self._fused[path]
        with self._inside(), self._optimizing(path), torch.no_grad():
            plan = fused.plan()
            step.calls.append(StepCall(path, plan))
            for bucket in plan:
                values = self._advance(path, bucket, step)
                rows = [recorder.add_input("hyperparameters", len(step.rows) + i, _ROW) for i in range(len(values))]
                step.rows += values
                for index in bucket.parameters:
                    self._update(path, index, bucket, rows)
        return loss

    def _advance(self, path: Path, bucket: Bucket, step: OptimizerEffects) -> list[Array]:
        fused = self._fused[path]
        rows = fused.advance(bucket)
        fused.optimizer._opt_called = True  # type: ignore[attr-defined]  # Schedulers warn unless this is set.
        if fused.is_adam:
            count = _count_leaf(int(fused.counts[bucket.parameters[0]]))
            step.changes.update(dict.fromkeys(_count_paths(path, bucket.parameters), count))
        return rows

    def _update(self, path: Path, index: int, bucket: Bucket, rows: list[Any]) -> None:
        """Records the fused update of one parameter. The optimizer's state for it becomes a variable on the mesh."""
        (recorder, step), fused = self._active, self._fused[path]
        parameter = fused.parameters[index]
        self._updated.add(id(parameter))
        in_place = recorder.is_unchanged(parameter, self._state.name_of(parameter))
        if not bucket.method.has_state:
            fused.update(parameter, None, rows, bucket.method, in_place)
            return
        variable = self._state_variable(path, index)
        name = variable.name
        if name not in self._journaled:
            self._journaled.add(name)
            step.changes |= _places(variable)
        if name not in step.states:
            layout = Layout.of_shape(variable.shape, parameter.dtype)
            step.states[name] = recorder.add_input("variable", name, layout)
        step.states[name] = fused.update(parameter, step.states[name], rows, bucket.method, in_place)

    def _state_variable(self, path: Path, index: int) -> Variable:
        """Returns the variable that stacks an optimizer's tensors for a parameter."""
        fused, state = self._fused[path], self._state
        parameter, entry = fused.parameters[index], (*path, f".state[{index}]")
        owner = name_of(path).replace("(optimizer)", "optimizer")
        name = f"{state.name_of(parameter)} ({owner})"
        if name not in state.variables:
            paths = tuple((*entry, f"[{key!r}]") for key in fused.keys)
            shape = (len(paths), *parameter.shape)
            originals = fused.initial_state(index)
            state.variables[name] = Variable(
                name, paths, shape, parameter.dtype, originals, in_optimizer=True, is_stacked=True
            )
        return state.variables[name]


def _is_plain(argument: Any) -> bool:
    return argument is None or isinstance(argument, (int, float, str, np.integer, np.floating))


def _places(variable: Variable) -> dict[Path, Leaf]:
    """Returns the journal's leaves for a fused optimizer's state of one parameter.

    They say which row of the stacked variable belongs under which key. Adam's state also has a count of steps.
    """
    paths = variable.paths
    labels = ("['step']",) * (len(paths) > 1) + tuple(path[-1] for path in paths)
    rows = {path: ("variable", variable.name, str(variable.dtype), row) for row, path in enumerate(paths)}
    return {paths[0][:-1]: ("dict", labels), **rows}


@functools.lru_cache(maxsize=256)
def _count_paths(path: Path, parameters: tuple[int, ...]) -> tuple[Path, ...]:
    return tuple((*path, f".state[{index}]", "['step']") for index in parameters)


def _count_leaf(count: int) -> Leaf:
    return "value", "torch.float32", (), (count,)
