"""Compares the graph of a function with eager PyTorch, on this machine and before anything is uploaded.

The comparison finds the faults of tracing and of decompositions. It runs the graph with PyTorch's operators, so it
does not test the runner's. A call that is too large for this machine is traced and compared on a smaller batch.
"""

import functools
import math
import os
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import dataclass, replace
from typing import Any

import torch
from torch.fx import GraphModule, Interpreter, Node
from torch.utils import _pytree as pytree
from torch.utils._python_dispatch import TorchDispatchMode

from .._base import cache
from .._base.errors import Unsupported, warn
from .._base.tree import Array
from .._capture.autocast import following_autocast
from .._capture.drawing import call_drawing_from, generator_from
from .._capture.environment import OnCPU
from .._capture.function import Batch, Function, Tracer
from .._capture.objects import find, is_optimizer, name_of
from .._capture.placeholder import Layout, Placeholder, is_stale
from .._capture.recording import Recording, schema_of
from .._capture.snapshot import GENERATORS, RandomState, Snapshot
from .._capture.state import State
from .._lower.passes import trace
from .._ops.aten import HALVES, aten
from .._ops.attention import COMPARISON_SEED
from .._ops.cross_entropy import LINEAR_CROSS_ENTROPY, linear_loss_and_gradients
from .._ops.encoder import PADDING
from .keys import verdict_key
from .replay import NO_SLOTS, graph_inputs, lower
from .shrinking import call_in_float32, matmul_flop, plain_descent, shrunk

_OPT_OUT = "compare=False (or --no-compare for a script)"
_SECONDS = 10  # The function may take this many seconds in eager PyTorch.
# A smaller batch may take this many times as long, because reading a large model's weights takes most of the time.
_SHRUNK_FACTOR = 6
_MAX_FLOP = _SECONDS * 50e9  # Two cores would not finish more in that time.
_MAX_BYTES = 16 << 30  # The function may allocate this much in all. Less than half of that exists at the same time.
_COPIES = 4  # The comparison holds this many copies of each tensor that the function changes.
_TOLERANCE = 0.01  # An error may be this fraction of a result's norm, or of the norm of a variable's change.
_HALF_TOLERANCE = 0.1  # This tolerance applies instead if any tensor has 16 bits.
_FLOOR = 1e-5  # A difference below this fraction of the largest result is noise.
_LEAST_FLOAT32_NORM = 1e-15  # The squares of smaller elements underflow.
_PERTURBATION = 1e-5
_PERTURBATIONS = 3
_WEIGHT_GRADIENT = 2  # This is the position of the weight's gradient among LinearCrossEntropy's results.
_TAKE_ANY_STRIDES = {aten.t, aten.transpose, aten.permute, aten.mm, aten.addmm}

Outcome = dict[str, torch.Tensor]


class _Skipped(BaseException):
    """Ends a comparison without a verdict. It is no Exception, so that the user's code does not catch it."""


class TooLarge(_Skipped):
    """Ends a comparison that needs too much time or memory. One on a smaller batch may still be possible."""


class _MidRunState(State):
    """A state whose objects may already hold the placeholders of earlier steps."""

    def is_known(self, name: str) -> bool:
        return super().is_known(name) and not any(map(is_stale, self.variables[name].originals or ()))


def warn_skipped(reason: str, subject: str = "the traced graph") -> None:
    """Says in one line that a comparison has not taken place. The reason follows the word "because"."""
    warn(f"{subject} was not compared with eager PyTorch, because {reason}; {_OPT_OUT} hides this warning")


@dataclass
class Comparison:
    """One recorded call of a function, with the objects and the random generators as they were before it."""

    state: State
    before: Snapshot
    random: RandomState
    function: Function
    batch: Batch
    recording: Recording
    rows: Sequence[Array] = ()
    subject: str = "the traced graph"
    """What a warning calls the graph."""
    is_shrunk: bool = False
    optimizers_scalars: Sequence[int] = ()
    """The indices into Recording.scalars of what traced optimizers have computed."""

    @functools.cached_property
    def _key(self) -> str | None:
        variables = (self.state.variables[x.key] for x in self.recording.inputs if x.source == "variable")
        return verdict_key(self.recording, self.optimizers_scalars, self.before, (x.checksums for x in variables))

    def has_passed(self) -> bool:
        """Reports whether an earlier run has made the same comparison with success."""
        return self._key is not None and cache.get(self._key) is not None

    def run(self, graph: GraphModule, stacks_results: bool) -> bool:
        """Raises Unsupported if the graph differs from eager PyTorch. If it cannot tell, it warns and reports False."""
        if self.has_passed():
            return True
        after, random = self.state.backup(), self.state.random_state()
        try:
            self._require_no_iterator()
            self._compare_at_some_size(graph, stacks_results)
        except _Skipped as reason:
            warn_skipped(str(reason), self.subject)
            return False
        finally:
            after.restore()
            random.restore()
        if self._key is not None:
            cache.put(self._key, b"")
        return True

    def _require_no_iterator(self) -> None:
        for path, x in self.before.instances(Iterator):
            if not isinstance(x, GENERATORS) and not hasattr(x, "write"):
                raise _Skipped(f"the iterator {name_of(path)} could not be set back afterwards")

    def _compare_at_some_size(self, graph: GraphModule, stacks_results: bool) -> None:
        """Compares the call at its full size, or on a smaller batch if that would take too much memory or time."""
        try:
            require_memory(self.recording)
            if matmul_flop(self.recording) > _MAX_FLOP:
                with suppress(_Skipped):  # A fast machine may still manage the full size.
                    self._compare_smaller("")
                    return
            self._compare(graph, stacks_results)
            return
        except TooLarge as e:
            reason = str(e)
        self._compare_smaller(reason)

    def _compare_smaller(self, reason: str) -> None:
        """Records the call again on a smaller batch, and compares that.

        If it cannot, it raises _Skipped with the reason why the full size was not compared.
        """
        self.before.restore()
        self.random.restore()
        # A separate State keeps these recordings from adding variables to the run's own.
        state = _MidRunState(self.state.roots)
        optimizers = [x for _, x in self.before.objects.values() if is_optimizer(x)]
        with state.borrowed(), plain_descent(optimizers):
            smaller = self._shrunk(state, bool(optimizers))
            if smaller is None:
                raise _Skipped(f"{reason}, and it accepts no smaller batch")
            require_memory(smaller.recording)
            try:
                graph = lower(smaller.recording, NO_SLOTS, stacks_results=False)
            except Unsupported:
                raise _Skipped(f"{reason}, and a smaller batch needs an operator that the mesh lacks") from None
            smaller._compare(graph, stacks_results=False)

    def _shrunk(self, state: State, has_optimizers: bool) -> "Comparison | None":
        """Records the call on the smallest batch that it accepts. It returns None if that would save nothing."""
        tracer = Tracer(state)
        recordings: list[Recording] = []

        def accepts(batch: Batch) -> bool:
            recorder = tracer.new_recorder()
            try:
                with state.undoing():
                    tracer.record(recorder, self.function, batch, nullcontext())
            except Exception:  # noqa: BLE001  # A model need not accept every size.
                return False
            recordings.append(recorder.finish())
            return True

        batch = shrunk(self.batch, accepts)
        if not recordings and not (has_optimizers and accepts(batch)):
            return None
        recording = recordings[-1]
        recording.results = {name: x for name, x in recording.results.items() if name in self.recording.results}
        if not self.recording.assigned:
            recording.assigned = {}
        return replace(self, state=state, batch=batch, recording=recording, is_shrunk=True)

    def _reference(self) -> Outcome:
        """Returns the results and the new variables from eager PyTorch.

        A failure on a shrunk batch or on made-up tensors is not the user's fault, and only skips the comparison.
        """
        if not self.is_shrunk and not self._stand_ins:
            return self._eager()
        given = "a batch that is small enough" if self.is_shrunk else "stand-ins for the tensors of earlier steps"
        try:
            outcome = self._eager()
        except Exception as e:  # noqa: BLE001
            raise _Skipped(f"it raises {type(e).__name__} on {given}") from None
        results = [outcome[name] for name in self.recording.results if name in outcome]
        if results and not any(x.isfinite().any() for x in results):
            raise _Skipped(f"it has no finite result on {given}")
        return outcome

    def _compare(self, graph: GraphModule, stacks_results: bool) -> None:
        def perturbed(seed: int, size: float) -> tuple[Outcome, Outcome]:
            with self._perturbed(seed, size):
                return self._eager(), self._interpret(graph, stacks_results)

        want = self._reference()
        require_agreement(self.recording, want, self._interpret(graph, stacks_results), self._initial, perturbed)

    @functools.cached_property
    def _made_earlier(self) -> dict[str, torch.Tensor]:
        """The variables that the call reads and that an earlier step has created, such as a hidden state."""
        tensors = {found.path: found.tensor for found in self.before.tensors}
        read = (self.state.variables[x.key] for x in self.recording.inputs if x.source == "variable")
        made = (v for v in read if not v.is_stacked and (v.originals is None or type(v.originals[0]) is Placeholder))
        return {v.name: tensors[v.paths[0]] for v in made if v.paths[0] in tensors}

    @functools.cached_property
    def _stand_ins(self) -> dict[int, torch.Tensor]:
        """Made-up elements for the placeholders in _made_earlier, by the ID of each placeholder."""
        generator = torch.Generator().manual_seed(0)
        return {id(x): _stand_in(x, generator) for x in self._made_earlier.values() if type(x) is Placeholder}

    def _value(self, name: str) -> torch.Tensor | None:
        """Returns a variable's elements before the call."""
        if name in self._made_earlier:
            return self._stand_ins.get(id(self._made_earlier[name]), self._made_earlier[name])
        variable = self.state.variables[name]
        return None if any(type(x) is Placeholder for x in variable.originals or ()) else variable.initial()

    def _initial(self, name: str) -> torch.Tensor | None:
        initial = self._value(name) if name in self.recording.assigned else None
        return torch.zeros(()) if initial is None else initial

    def _eager(self) -> Outcome:
        """Runs the function on the user's own tensors, and then restores those."""
        self.before.restore()
        self.random.restore()
        variables = [self.state.variables[name] for name in self.recording.assigned]
        # Copying every tensor would double the memory of a large frozen model or of a dataset.
        read = {x.key for x in self.recording.inputs if x.source == "variable"}
        buffers = (x for _, x, _ in self.before.tensors if not isinstance(x, torch.nn.Parameter))
        changeable = [x for x in buffers if self.state.name_of(x) in read]
        if variables:  # A function that assigns nothing does not train.
            changeable += [x for _, x, in_optimizer in self.before.tensors if in_optimizer or x.requires_grad]
        changeable += [x for variable in variables for x in variable.originals or ()]
        changeable += [*self._made_earlier.values(), *self._stand_ins.values()]
        inputs = [x.clone() for x in self.batch.tensors]
        seconds = _SECONDS * _SHRUNK_FACTOR if self.is_shrunk else _SECONDS
        try:
            with _undone(changeable):
                same_values = SameValues(self.recording.draws, self._stand_ins, seconds)
                with PADDING.applied(), following_autocast(), OnCPU(), same_values:
                    results = self.function(self.batch.structure.fill(inputs))
                results = {name: self._stand_ins.get(id(x), x) for name, x in results.items()}
                outcome = {name: x.detach().clone() for name, x in results.items() if name in self.recording.results}
                for variable in variables:
                    found = [find(self.state.roots, path) for path in variable.paths]
                    found = [self._stand_ins.get(id(x), x) for x in found]
                    if all(isinstance(x, torch.Tensor) for x in found):
                        outcome[variable.name] = torch.stack(found).detach().reshape(-1)
                return outcome
        finally:
            self.before.restore()

    def _interpret(self, graph: GraphModule, stacks_results: bool) -> Outcome:
        """Runs a graph on this machine, and returns its results and the variables' new values by their names."""
        inputs = []
        for x in graph_inputs(self.recording, NO_SLOTS):
            if x.source == "variable":
                initial = self._value(x.key)
                inputs.append(torch.zeros(x.layout.shape, dtype=x.layout.dtype) if initial is None else initial)
            elif x.source == "hyperparameters":
                inputs.append(torch.from_numpy(self.rows[x.key]))
            else:
                inputs.append((self.batch.tensors if x.source == "batch" else self.recording.constants)[x.key])
        results = GraphInterpreter(graph).call([*inputs, torch.zeros(0)])
        if stacks_results:
            results = [*results[0], *results[2:]]
        return dict(zip([*self.recording.results, *self.recording.assigned], results, strict=True))

    @contextmanager
    def _perturbed(self, seed: int, size: float) -> Iterator[None]:
        """Adds random noise of a relative size to the parameters and the batch, within the context."""
        # A new adapter has no effect on the activations, so the frozen vectors, such as those of norms, move too.
        found = (x for _, x, _ in self.before.tensors if type(x) is torch.nn.Parameter and not x.is_inference())
        parameters = [x for x in found if x.requires_grad or x.dim() == 1]
        batch, generator = self.batch, torch.Generator().manual_seed(seed)
        self.batch = replace(batch, tensors=[x.clone() for x in batch.tensors])
        try:
            with _undone(parameters):
                for x in {id(x): x.detach() for x in (*parameters, *self.batch.tensors)}.values():
                    if x.is_floating_point():
                        x.mul_(1 + size * torch.randn(x.shape, generator=generator))
                yield
        finally:
            self.batch = batch


def require_agreement(
    recording: Recording,
    want: Outcome,
    got: Outcome,
    initial: Callable[[str], torch.Tensor | None],
    perturbed: Callable[[int, float], tuple[Outcome, Outcome]],
) -> None:
    """Raises Unsupported if the outcome of a graph differs from that of eager PyTorch by more than rounding explains.

    A variable's error counts against its change from the initial value. The last function returns both outcomes for
    inputs with random noise, given a seed and the noise's relative size.
    """
    has_halves = any(layout.dtype in HALVES for layout in recording.layouts)
    sizes = {name: _distance(x, initial(name)) for name, x in want.items()}
    floor = _FLOOR * max(sizes.values(), default=0)
    tolerance = _HALF_TOLERANCE if has_halves else _TOLERANCE
    errors = {name: _distance(x, got.get(name)) for name, x in want.items()}
    limits = {name: tolerance * sizes[name] + floor + _rounding(x) for name, x in want.items()}
    wrong = [name for name in want if not errors[name] <= limits[name]]

    # Rounding decides a ReLU near zero, or the sign of a gradient that should be zero. Such a result also moves
    # when the inputs move by little more than their rounding.
    for seed in range(_PERTURBATIONS if wrong else 0):
        moved = list(zip((want, got), perturbed(seed, 0.01 if has_halves else _PERTURBATION)))
        noise = {name: max(_distance(a.get(name), b.get(name)) for a, b in moved) for name in wrong}
        wrong = [name for name in wrong if not errors[name] <= 10 * noise[name] < math.inf]
        if not wrong:
            return
    if wrong:
        name = wrong[0]
        raise Unsupported(
            f"the traced graph differs from eager PyTorch in {', '.join(wrong[:3])}, by {errors[name]:.3g} where "
            f"{limits[name]:.3g} would be rounding; to run it all the same, pass {_OPT_OUT}" + recording.describe(name)
        )


def require_time(recording: Recording) -> int:
    """Returns the seconds that eager PyTorch may take for a call that cannot shrink, or raises TooLarge."""
    if matmul_flop(recording) > _MAX_FLOP * _SHRUNK_FACTOR:
        raise TooLarge(f"that takes over {_SECONDS * _SHRUNK_FACTOR} s")
    return _SECONDS * _SHRUNK_FACTOR


def require_memory(recording: Recording) -> None:
    """Raises TooLarge unless this machine can hold what a comparison allocates."""
    layouts = (recording.layouts[number] for number in recording.assigned.values())
    copies = _COPIES * sum(math.prod(layout.shape) * layout.dtype.itemsize for layout in layouts)
    needed = recording.bytes + copies
    physical = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") if hasattr(os, "sysconf") else _MAX_BYTES
    if needed > min(_MAX_BYTES, physical):
        raise TooLarge(f"that would allocate {needed / 2**30:.3g} GiB")


def _stand_in(placeholder: torch.Tensor, generator: torch.Generator) -> torch.Tensor:
    """Returns positive floats, which suit a variance too, or else zeros, which suit an index."""
    layout = Layout.of(placeholder)
    elements = torch.zeros(layout.end(), dtype=layout.dtype)
    if elements.is_floating_point():
        elements.uniform_(0.1, 1, generator=generator)
    return elements.as_strided(layout.shape, layout.stride, layout.offset)


@contextmanager
def _undone(tensors: Sequence[torch.Tensor]) -> Iterator[None]:
    """Restores the storage and the elements of some tensors when the context ends."""
    real = {id(x): x for x in tensors if type(x) in (torch.Tensor, torch.nn.Parameter) and not x.is_inference()}
    saved = [(x, x.data, x.detach().clone()) for x in real.values()]
    try:
        yield
    finally:
        for x, data, copy in saved:
            x.data = data
            if not torch.equal(data, copy):
                data.copy_(copy)


def _distance(a: torch.Tensor | None, b: torch.Tensor | None) -> float:
    """Returns the norm of the difference over the elements that are finite in a."""
    if a is None or b is None or b.dim() and a.numel() != b.numel():
        return math.inf
    a, b = a.reshape(-1).float(), b.reshape(-1).float()
    difference = a if b.numel() == 1 and not b.any() else a - b  # A plain norm needs no copy.
    norm = float(torch.linalg.vector_norm(difference))
    if not _LEAST_FLOAT32_NORM < norm < math.inf:  # The general way takes several passes over a model's state.
        norm = float(torch.linalg.vector_norm(torch.where(a.isfinite(), difference, 0), dtype=torch.float64))
    return math.inf if math.isnan(norm) else norm


def _rounding(x: torch.Tensor) -> float:
    """Returns how far rounding alone can move a result whose inputs are of ordinary size."""
    if not x.is_floating_point():
        return 0
    return 4 * max(torch.finfo(x.dtype).eps, 1e-7) * (_distance(x, torch.zeros(())) + math.sqrt(x.numel()))


def _matmul(a: torch.Tensor, b: torch.Tensor) -> Any:
    return call_in_float32(aten.mm.default, (a, b), {})


class GraphInterpreter(Interpreter):
    """Runs a graph. Random numbers depend only on their shape, so that eager PyTorch can get the same ones."""

    def call(self, inputs: Sequence[torch.Tensor]) -> list[torch.Tensor]:
        with torch.no_grad():
            return list(self.run(*(x.detach().contiguous() for x in inputs)))

    def run_node(self, node: Node) -> Any:
        """Runs a node. It skips the gradient of a frozen output layer, which would be as large as the layer."""
        if node.target is not LINEAR_CROSS_ENTROPY:
            return super().run_node(node)
        args, _ = self.fetch_args_kwargs_from_env(node)
        trains = any(item.args[1] == _WEIGHT_GRADIENT and item.users for item in node.users)
        x, weight, bias, target, ignored = args
        return linear_loss_and_gradients(x, weight, bias, target, ignored, _matmul, trains)

    def call_function(self, target: Any, args: Any, kwargs: Any) -> Any:
        # The graph's values have no strides. Copying each transposed weight at once would double a model's memory.
        if getattr(target, "overloadpacket", None) not in _TAKE_ANY_STRIDES:
            args, kwargs = pytree.tree_map_only(torch.Tensor, torch.Tensor.contiguous, (args, kwargs))
        if isinstance(target, torch._ops.OpOverload) and schema_of(target).is_random:
            return call_drawing_from(generator_from(COMPARISON_SEED), target, args, kwargs)
        result = call_in_float32(target, args, kwargs)
        # The runner fills a new tensor with zeros. Here it could get the memory that eager PyTorch has just freed.
        return result.zero_() if "empty" in target.__name__ else result


class SameValues(TorchDispatchMode):
    """Gives eager PyTorch the random numbers and the stand-ins that the graph gets, and ends it if it takes too long."""

    def __init__(
        self, draws: Sequence[torch.Tensor | None], stand_ins: Mapping[int, torch.Tensor], seconds: int
    ) -> None:
        super().__init__()  # type: ignore[no-untyped-call, unused-ignore]
        self._draws = iter(draws)
        self._stand_ins = stand_ins
        self._seconds = seconds
        self._deadline = time.monotonic() + seconds

    @classmethod
    def _should_skip_dynamo(cls) -> bool:
        return False

    def __torch_dispatch__(self, op: Any, types: Any, args: Sequence[Any] = (), kwargs: Any = None) -> Any:
        if time.monotonic() > self._deadline:
            raise TooLarge(f"that takes over {self._seconds} s")
        if self._stand_ins:
            args, kwargs = pytree.tree_map_only(Placeholder, lambda x: self._stand_ins.get(id(x), x), (args, kwargs))
        if op.namespace != "aten" or not schema_of(op).is_random:
            return call_in_float32(op, args, kwargs or {})
        drawn = next(self._draws, None)
        results = _lowered(op, args, kwargs or {}) if drawn is None else [drawn.clone()]
        if schema_of(op).returned[0] is not None:
            return args[0].copy_(results[0])
        return results[0] if len(results) == 1 else tuple(results)


def _lowered(op: Any, args: Sequence[Any], kwargs: Mapping[str, Any]) -> list[torch.Tensor]:
    """Returns the results of a random call in the form that a graph has it."""
    leaves, spec = pytree.tree_flatten((args, kwargs))
    tensors = [x.detach() for x in leaves if isinstance(x, torch.Tensor)]

    def function(*own: torch.Tensor) -> list[Any]:
        rest = iter(own)
        filled = [next(rest).clone() if isinstance(x, torch.Tensor) else x for x in leaves]
        own_args, own_kwargs = pytree.tree_unflatten(filled, spec)
        return list(pytree.tree_leaves(op(*own_args, **own_kwargs)))

    with torch.no_grad(), torch._C.DisableTorchFunction():
        return GraphInterpreter(trace(function, tensors)).call(tensors)
