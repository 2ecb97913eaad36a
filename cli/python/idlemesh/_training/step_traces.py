"""The graph and the side effects in the trace of a training step, and how they predict later steps.

Two steps that share a trace may still differ in their scalars: a traced optimizer computes new ones for every step, and
some depend on the batch's lengths.
"""

from dataclasses import dataclass

import numpy as np

from .._base.tree import Array
from .._capture.scalars import StepValues
from .._capture.state import View
from .._dynamic_shapes.formulas import Point
from .._traces.cache import Trace
from .._traces.guards import Guards
from .optimizer_proxy import ScalarMapping
from .optimizers import OptimizerEffects, Optimizers, StepCall
from .variants import Step, Variant


@dataclass
class StepGraph:
    """A variant with the inputs that a recorded step has given it."""

    variant: Variant
    point: Point
    values: StepValues
    checksum: int
    """A checksum of the step's operations, with which a resumed run checks that it does the same."""
    mapping: ScalarMapping | None = None
    """Predicts the scalars of the step's traced optimizers. It is None if there are none, or if that is impossible."""


@dataclass
class StepEffects:
    """What a step has done to the Python objects."""

    calls: tuple[StepCall, ...]
    """The steps of optimizers and schedulers, which are made again for every reuse."""
    fingerprint: bytes
    """The hash of the user's objects after the step, without the optimizers' settings and the schedulers."""
    taken: int
    """The number of steps that the run had taken. The previews of one data-parallel group share it."""
    after: View | None = None
    """The view of the objects after the step, which only a confirmed trace keeps."""


StepTrace = Trace[StepGraph, StepEffects]


def recorded_step(trace: StepTrace, effects: OptimizerEffects) -> Step:
    """Returns the step that has just been recorded."""
    return _step(trace.graph, trace.guards, trace.graph.values, effects)


def replayed_step(trace: StepTrace, guards: Guards, effects: OptimizerEffects) -> Step:
    """Returns a step that replays a trace, given the effects of calling its optimizers and schedulers again."""
    graph = trace.graph
    scalars = predict_scalars(trace, guards, effects) if effects.proxies or guards.specialization else None
    values = graph.values if scalars is None else graph.variant.host_values.add_scalars(scalars, graph.values.constants)
    return _step(graph, guards, values, effects)


def _step(graph: StepGraph, guards: Guards, values: StepValues, effects: OptimizerEffects) -> Step:
    if guards.specialization is not None:  # The checksum holds only for the lengths that were recorded.
        return Step(graph.variant, values, effects.rows, 0, guards.specialization.point)
    return Step(graph.variant, values, effects.rows, graph.checksum, graph.point)


def predict_scalars(trace: StepTrace, guards: Guards, effects: OptimizerEffects) -> Array | None:
    """Returns the scalars of a step that replays a trace, or None if the proxies cannot predict them."""
    scalars = trace.graph.values.scalars()
    if guards.specialization is not None:
        scalars = guards.specialization.dynamic.scalars_at(guards.specialization.point, scalars)
    if not effects.proxies:
        return scalars
    proxies, mapping = effects.joined_proxies(), trace.graph.mapping
    return mapping.predict(proxies, scalars) if mapping and proxies else None


def predicts(optimizers: Optimizers, later: StepTrace, effects: OptimizerEffects, earlier: StepTrace) -> bool | None:
    """Reports whether replaying the earlier trace would have given the later one, which has just been recorded.

    It returns None if the two cannot be compared, or if their agreement proves nothing because they are previews of one
    group. It also sets the later trace's ScalarMapping, for which it lets the proxies take the recorded step.
    """
    is_preview, recorded = later.guards.is_preview, later.graph.values.scalars()
    if not is_preview:
        optimizers.step_proxies(effects)
    proxies = effects.joined_proxies()
    if effects.proxies and proxies:
        later.graph.mapping = ScalarMapping.of(proxies, recorded.tolist(), effects.traced_scalars)
    scalars = predict_scalars(earlier, later.guards, effects)
    if scalars is None:  # The proxies have only begun, or an optimizer has changed its method, as RAdam does.
        return None
    if earlier.graph.variant is not later.graph.variant:
        return False
    if is_preview:  # No preview uses the optimizers' scalars.
        scalars[effects.traced_scalars] = recorded[effects.traced_scalars]
    ours, theirs = earlier.side_effects, later.side_effects
    agrees = (
        (ours.calls, ours.fingerprint) == (theirs.calls, theirs.fingerprint)
        and earlier.graph.values.constants == later.graph.values.constants
        and np.array_equal(scalars, recorded, equal_nan=True)
    )
    return None if agrees and ours.taken == theirs.taken else agrees
