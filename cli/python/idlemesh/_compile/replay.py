"""Turns a recording into a graph of the runner's operators."""

import math
from collections.abc import Sequence
from typing import Any

import torch

from .._base import cache
from .._base.errors import Unsupported
from .._base.source import describe
from .._capture.dataflow import operands_of
from .._capture.placeholder import Placeholder
from .._capture.recording import SCALAR, Call, Input, Recording, arguments, flattened, schema_of
from .._capture.scalars import LARGEST_EXACT_INTEGER, LIMB_BITS, LIMBS, Slots, formula_of
from .._lower import serialization
from .._lower.passes import begin_call, trace
from .._ops.aten import aten
from .._ops.float64 import FROM_BITS
from .keys import graph_key

NO_SLOTS = Slots((), (), 0)
WHOLE = "(tensor) "  # This prefix marks a result that is returned as a whole tensor, and not as a metric.
_REFUSED_CALL = "_refused_call"
# A whole tensor of one of these types is returned in 64 bits, and any other as float32.
_RETURNED = {torch.float64: torch.float64, torch.int64: torch.int64, torch.int32: torch.int64}


def refused_call(error: Exception) -> int | None:
    """Returns the index of the recorded call at which lower has raised an error, if one call is the cause."""
    return vars(error).get(_REFUSED_CALL)


def graph_inputs(recording: Recording, slots: Slots) -> list[Input]:
    """Returns the inputs of a recording's graph but the last, which is the vector of host values."""
    varying = dict(slots.constants)
    return [x for x in recording.inputs if x.source != "scalar" and (x.source != "constant" or x.key not in varying)]


def lower(recording: Recording, slots: Slots, stacks_results: bool, rounds: bool = True) -> torch.fx.GraphModule:
    """Returns a recording as a graph that changes no input, from the cache if possible.

    The graph returns the recording's results, followed by the new values of the variables. With stacks_results, the
    metrics among the results become one vector, which is float64 if float32 could round one of them. An empty vector
    follows that, and then the results whose names start with WHOLE, which must be the last in the recording. Without
    rounds, all floats are float32, which suits a graph whose tensors no code of the user reads.
    """
    key = graph_key(recording, slots, stacks_results, rounds)
    if key is None:
        return _lower_anew(recording, slots, stacks_results, rounds)
    data = cache.get(key)
    if data is None:
        graph = _lower_anew(recording, slots, stacks_results, rounds)
        try:
            data = serialization.dumps(graph)
        except TypeError:
            return graph
        cache.put(key, data)
    return serialization.loads(data)  # A new graph is read back too, so that the cache cannot change a job's bytes.


def _lower_anew(recording: Recording, slots: Slots, stacks_results: bool, rounds: bool) -> torch.fx.GraphModule:
    """Returns a recording as a graph without using the cache. The function lower describes the graph's results."""
    inputs = graph_inputs(recording, slots)

    def function(*tensors: torch.Tensor) -> list[Any]:
        values = _Replay(recording, slots, tensors[-1]).run(inputs, tensors[:-1])
        begin_call(None)
        results = [values[number] for number in recording.results.values()]
        if stacks_results:
            count = sum(not name.startswith(WHOLE) for name in recording.results)
            is_wide = any(_may_round(recording, number) for number in list(recording.results.values())[:count])
            numbers = [result.reshape(1).to(torch.float64 if is_wide else torch.float32) for result in results[:count]]
            whole = [result.to(_RETURNED.get(result.dtype, torch.float32), copy=True) for result in results[count:]]
            empty = torch.zeros(0, dtype=torch.float32)
            results = [torch.cat(numbers) if numbers else empty.clone(), empty, *whole]
        return [*results, *(values[number] for number in recording.assigned.values())]

    with torch.no_grad():
        examples = [*(Placeholder(x.layout, None) for x in inputs), torch.empty(slots.size, dtype=torch.float32)]
        return trace(function, examples, recording.calls, narrows=not rounds)


def _may_round(recording: Recording, number: int) -> bool:
    """Reports whether float32 may round a tensor. A count of true elements is exact, and can stay on the device."""
    if recording.layouts[number].dtype not in _RETURNED:
        return False
    for call in reversed(recording.calls):
        if schema_of(call.op).written and number in operands_of(call):
            break
        if number not in call.results:
            continue
        if call.op.overloadpacket not in (aten.sum, aten.detach, aten.clone, aten.view):
            break
        number = operands_of(call)[0]
        if call.op.overloadpacket is aten.sum:
            summed = recording.layouts[number]
            return summed.dtype is not torch.bool or math.prod(summed.shape) > LARGEST_EXACT_INTEGER
    return True


class _Replay:
    """Makes a recording's calls again on the tensors of a lowering, with the varying numbers taken from host_values."""

    def __init__(self, recording: Recording, slots: Slots, host_values: torch.Tensor) -> None:
        self._recording, self._host_values = recording, host_values
        self._scalar_slots, self._constant_slots = dict(slots.scalars), dict(slots.constants)
        self._wide_scalars, self._wide_constants = set(slots.wide_scalars), set(slots.wide_constants)
        # This has the elements of host_values that are in use, by their slot.
        self._selected: dict[int, torch.Tensor] = {}
        self._values: dict[int, Any] = {}

    def run(self, inputs: Sequence[Input], tensors: Sequence[torch.Tensor]) -> dict[int, Any]:
        """Makes all calls, and returns every tensor by its number."""
        recording, values = self._recording, self._values
        values.update((x.number, tensor) for x, tensor in zip(inputs, tensors, strict=True))
        for x in recording.inputs:
            if x.number not in values:
                values[x.number] = self._from_host(x)
            if x.number in recording.overwritten:
                values[x.number] = values[x.number].clone()

        repeated = {call.repeats for call in recording.calls}
        noise: dict[int, torch.Tensor] = {}
        for index, call in enumerate(recording.calls):
            begin_call(index)
            try:
                result = self._call(call) if call.repeats is None else self._store(call, noise[call.repeats].clone())
            except Unsupported as e:
                refusal = Unsupported(f"{e}{describe(recording.locations[index])}")
                vars(refusal)[_REFUSED_CALL] = index
                raise refusal from None
            if index in repeated:
                noise[index] = result.clone()
            values.update((number, x) for number, x in zip(call.results, flattened(result)) if number is not None)
        return values

    def _from_host(self, x: Input) -> Any:
        shape, dtype = x.layout.shape, x.layout.dtype
        if x.source == "constant":
            start = self._constant_slots[x.key]
            count = self._recording.constants[x.key].numel()
            if x.key in self._wide_constants:
                elements = self._wide(start, count, dtype.is_floating_point)
            else:
                elements = self._host_values[start : start + count]
            return torch.empty_strided(shape, x.layout.stride, dtype=dtype).copy_(elements.view(shape))
        if x.key in self._scalar_slots:
            return self._scalar(x.key).to(dtype).view(shape)
        return torch.full(shape, self._recording.scalars[x.key], dtype=dtype)

    def _scalar(self, index: int) -> Any:
        if index not in self._scalar_slots:
            return self._recording.scalars[index]
        slot = self._scalar_slots[index]
        if slot not in self._selected:
            is_wide = index in self._wide_scalars
            self._selected[slot] = self._wide(slot, 1, is_float=True)[0] if is_wide else self._host_values[slot]
        return self._selected[slot]

    def _wide(self, start: int, count: int, is_float: bool) -> Any:
        """Joins the limbs of some wide numbers into a vector of float64 or int64."""
        limbs = self._host_values[start : start + count * LIMBS].view(count, LIMBS).long()
        bits = (limbs << torch.arange(0, LIMBS * LIMB_BITS, LIMB_BITS)).sum(1)
        return FROM_BITS(bits) if is_float else bits

    def _call(self, call: Call) -> Any:
        """Makes one recorded call. If one of its numbers varies, it uses a formula that takes a tensor instead."""
        templates = (*call.args, *(template for _, template in call.kwargs))
        scalars = [template[1] for template in templates if type(template) is tuple and template[0] == SCALAR]
        if not any(index in self._scalar_slots for index in scalars):
            args, kwargs = arguments(call, self._values.__getitem__, self._recording.scalars.__getitem__)
            return call.op(*args, **kwargs)

        def scalar(index: int) -> Any:
            value = self._scalar(index)
            is_integer = isinstance(value, torch.Tensor) and isinstance(self._recording.scalars[index], int)
            return value.long() if is_integer else value

        args, kwargs = arguments(call, self._values.__getitem__, scalar)
        formula: Any = formula_of(call.op)
        return self._store(call, formula(*args, **kwargs))

    def _store(self, call: Call, value: torch.Tensor) -> torch.Tensor:
        """Copies a value into a call's result, which is the first operand if the call works in place."""
        if schema_of(call.op).written:
            target: torch.Tensor = self._values[call.args[0][1]]  # type: ignore[index]
            return target.copy_(value)
        layout = self._recording.layouts[call.results[0] or 0]
        return torch.empty_strided(layout.shape, layout.stride, dtype=layout.dtype).copy_(value)
