"""Compares the graph of a function with eager PyTorch, on this machine and before anything is uploaded.

The comparison finds the faults of tracing and of decompositions. It runs the graph with PyTorch's operators, so it
does not test the runner's.
"""

import math
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

import torch
from torch.fx import GraphModule, Interpreter
from torch.utils import _pytree as pytree
from torch.utils._python_dispatch import TorchDispatchMode

from .._base.errors import Unsupported
from .._base.tree import Array
from .._capture.environment import OnCPU
from .._capture.function import Batch, Function
from .._capture.objects import find
from .._capture.recording import Recording, schema_of
from .._capture.snapshot import GENERATORS, RandomState, Snapshot
from .._capture.state import State
from .._lower.passes import trace
from .replay import NO_SLOTS, graph_inputs

_SECONDS = 10  # that the function may take in eager PyTorch
_MAX_BYTES = 16 << 30  # of all tensors that it allocates; fewer than half of them exist at the same time
_TOLERANCE = 0.01  # of the size of a result, or of the change of a variable
_HALF_TOLERANCE = 0.1  # the same if a tensor has 16 bits
_FLOOR = 1e-5  # of the largest result, below which a difference is noise
_PERTURBATION = 1e-5
_PERTURBATIONS = 3

Outcome = dict[str, torch.Tensor]


class _TooSlow(BaseException):
    """Ends an eager run. It is no Exception, so that the user's code does not catch it."""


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

    def is_possible(self) -> bool:
        """Reports whether the call fits in memory, and can be repeated with real tensors."""
        names = (x.key for x in self.recording.inputs if x.source == "variable")
        variables = [self.state.variables[name] for name in names]
        has_values = all(v.originals is not None or v.is_stacked for v in variables)
        # Nothing can set an iterator back.
        iterators = (x for _, x in self.before.instances(Iterator) if not isinstance(x, GENERATORS))
        has_iterator = any(not hasattr(x, "write") for x in iterators)
        return has_values and not has_iterator and self.recording.bytes <= _MAX_BYTES

    def run(self, graph: GraphModule, stacks_results: bool) -> bool:
        """Raises Unsupported if the graph differs from eager PyTorch. It reports False if it could not compare them."""
        if not self.is_possible():
            return False
        after, random = self.state.backup(), self.state.random_state()
        try:
            self._compare(lambda: self._interpret(graph, stacks_results))
        except _TooSlow:
            return False
        finally:
            after.restore()
            random.restore()
        return True

    def _compare(self, interpret: Callable[[], Outcome]) -> None:
        want, got = self._eager(), interpret()
        has_halves = any(layout.dtype in (torch.bfloat16, torch.float16) for layout in self.recording.layouts)
        sizes = {name: _distance(x, self._initial(name)) for name, x in want.items()}
        floor = _FLOOR * max(sizes.values(), default=0)
        tolerance = _HALF_TOLERANCE if has_halves else _TOLERANCE
        errors = {name: _distance(x, got.get(name)) for name, x in want.items()}
        limits = {name: tolerance * sizes[name] + floor + _rounding(x) for name, x in want.items()}
        wrong = [name for name in want if not errors[name] <= limits[name]]

        # Rounding decides a ReLU near zero, or the sign of a gradient that should be zero. Such a result also moves
        # when the inputs move by little more than their rounding.
        for seed in range(_PERTURBATIONS if wrong else 0):
            with self._perturbed(seed, 0.01 if has_halves else _PERTURBATION):
                moved = [(want, self._eager()), (got, interpret())]
            noise = {name: max(_distance(a.get(name), b.get(name)) for a, b in moved) for name in wrong}
            wrong = [name for name in wrong if not errors[name] <= 10 * noise[name] < math.inf]
            if not wrong:
                return
        if wrong:
            name = wrong[0]
            raise Unsupported(
                f"the traced graph differs from eager PyTorch in {', '.join(wrong[:3])}, by {errors[name]:.3g} where "
                f"{limits[name]:.3g} would be rounding; to run it all the same, pass compare=False"
                + self.recording.describe(name)
            )

    def _initial(self, name: str) -> torch.Tensor | None:
        initial = self.state.variables[name].initial() if name in self.recording.assigned else None
        return torch.zeros(()) if initial is None else initial

    def _eager(self) -> Outcome:
        """Runs the function on the user's own tensors, and then sets them back."""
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
        inputs = [x.clone() for x in self.batch.tensors]
        try:
            with _undone(changeable):
                with OnCPU(), _SameRandomNumbers(self.recording.draws):
                    results = self.function(self.batch.structure.fill(inputs))
                outcome = {name: x.detach().clone() for name, x in results.items() if name in self.recording.results}
                for variable in variables:
                    found = [find(self.state.roots, path) for path in variable.paths]
                    if all(isinstance(x, torch.Tensor) for x in found):
                        outcome[variable.name] = torch.stack(found).detach().reshape(-1)
                return outcome
        finally:
            self.before.restore()

    def _interpret(self, graph: GraphModule, stacks_results: bool) -> Outcome:
        inputs = []
        for x in graph_inputs(self.recording, NO_SLOTS):
            if x.source == "variable":
                initial = self.state.variables[x.key].initial()
                inputs.append(torch.zeros(x.layout.shape, dtype=x.layout.dtype) if initial is None else initial)
            elif x.source == "hyperparameters":
                inputs.append(torch.from_numpy(self.rows[x.key]))
            else:
                inputs.append((self.batch.tensors if x.source == "batch" else self.recording.constants)[x.key])
        results = _Interpreter(graph).call([*inputs, torch.zeros(0)])
        if stacks_results:
            results = [*results[0], *results[2:]]
        return dict(zip([*self.recording.results, *self.recording.assigned], results, strict=True))

    @contextmanager
    def _perturbed(self, seed: int, size: float) -> Iterator[None]:
        parameters = [x for _, x, _ in self.before.tensors if isinstance(x, torch.nn.Parameter) and x.requires_grad]
        batch, generator = self.batch, torch.Generator().manual_seed(seed)
        self.batch = Batch([x.clone() for x in batch.tensors], batch.structure)
        try:
            with _undone(parameters):
                for x in {id(x): x.detach() for x in (*parameters, *self.batch.tensors)}.values():
                    if x.is_floating_point():
                        x.mul_(1 + size * torch.randn(x.shape, generator=generator))
                yield
        finally:
            self.batch = batch


@contextmanager
def _undone(tensors: Sequence[torch.Tensor]) -> Iterator[None]:
    """Gives tensors their storage and their elements back."""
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
    norm = float(torch.linalg.vector_norm(torch.where(a.isfinite(), a - b, 0), dtype=torch.float64))
    return math.inf if math.isnan(norm) else norm


def _rounding(x: torch.Tensor) -> float:
    """Returns how far rounding alone can move a result whose inputs are of ordinary size."""
    if not x.is_floating_point():
        return 0
    return 4 * max(torch.finfo(x.dtype).eps, 1e-7) * (_distance(x, torch.zeros(())) + math.sqrt(x.numel()))


class _Interpreter(Interpreter):
    """Runs a graph. Random numbers depend only on their shape, so that eager PyTorch can get the same ones."""

    def call(self, inputs: Sequence[torch.Tensor]) -> list[torch.Tensor]:
        with torch.no_grad():
            return list(self.run(*(x.detach().contiguous() for x in inputs)))

    def call_function(self, target: Any, args: Any, kwargs: Any) -> Any:
        if isinstance(target, torch._ops.OpOverload) and schema_of(target).is_random:
            torch.default_generator.manual_seed(0)
        result = pytree.tree_map_only(torch.Tensor, torch.Tensor.contiguous, target(*args, **kwargs))
        # The runner fills a new tensor with zeros. Here it could get the memory that eager PyTorch has just freed.
        return result.zero_() if "empty" in target.__name__ else result


class _SameRandomNumbers(TorchDispatchMode):
    """Gives eager PyTorch the random numbers that the graph gets, and ends it if it takes too long."""

    def __init__(self, draws: Sequence[torch.Tensor | None]) -> None:
        super().__init__()  # type: ignore[no-untyped-call, unused-ignore]
        self._draws = iter(draws)
        self._deadline = time.monotonic() + _SECONDS

    @classmethod
    def _should_skip_dynamo(cls) -> bool:
        return False

    def __torch_dispatch__(self, op: Any, types: Any, args: Sequence[Any] = (), kwargs: Any = None) -> Any:
        if time.monotonic() > self._deadline:
            raise _TooSlow
        if op.namespace != "aten" or not schema_of(op).is_random:
            return op(*args, **kwargs or {})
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
        return _Interpreter(trace(function, tensors)).call(tensors)
