"""Orders a training step's graph, so that it changes the state only after it has checked that the change is finite.

Fused optimizers overwrite their variables, which saves a copy of the whole state. The check must see every gradient
before the first change, so an update works on a copy if a later gradient depends on its result.
"""

from collections.abc import Iterable, Sequence
from typing import Any

from torch.fx import Graph, Node

from .._capture.fused_optimizers import ADAMW_STEP, SGD_STEP
from .._lower.rounding import ROUND, ROUNDS_IN_PLACE
from .._ops.aten import CHECK, aten, define
from .._ops.float64 import has_float64

_DETACH, _REQUIRE_FINITE = define("Detach"), define("RequireFinite")

# The runner recomputes activations to keep a step's tensors within these bytes. That leaves a GPU of 24 GB room for the
# operators' scratch memory and for the gaps between tensors.
_MEMORY_BUDGET = 18 << 30

_PARAMETER, _GRADIENT, _STATE, _IN_PLACE = 0, 1, 3, 4  # These are the positions of an update's arguments.


def order_updates(graph: Graph, kept: Sequence[bool], checked: Sequence[bool]) -> None:
    """Rewrites a graph that lower has made with stacks_results. Its results are then the metrics and the new values.

    The lists say which variables' new values remain results, and which must be finite.
    """
    output = graph.find_nodes(op="output")[0]
    _skip_copies(graph)
    metrics, empty, *values = output.args[0]
    checked_values = [value for value, keep, check in zip(values, kept, checked) if keep and check]
    values = [value for value, keep in zip(values, kept) if keep]
    if not values:
        output.args = ([metrics],)
        return

    updates, late = _move_updates_last(graph, [metrics, *values])
    first_late = next((node for node in graph.nodes if node in late), output)
    gradients = (update.args[_GRADIENT] for update in updates)
    checked_values = list(dict.fromkeys([*gradients, *(value for value in checked_values if value not in late)]))
    with graph.inserting_before(first_late):
        # The metrics share the check's download, unless they are computed after it or are float64.
        carried = empty if metrics in late or has_float64(metrics) else metrics
        if has_float64(metrics) and metrics not in late:  # A single one may be a view of a variable.
            metrics = _like(graph, metrics, _DETACH)
        result = _like(graph, carried, _REQUIRE_FINITE, checked_values, _MEMORY_BUDGET)
    if carried is empty:
        with graph.inserting_before(output):
            result = graph.call_function(aten.cat.default, ([result, metrics],))
        result.meta["val"] = metrics.meta["val"]
        late.add(result)
    output.args = ([result, *values],)
    if updates:
        with graph.inserting_before(first_late):
            _detach_old_values(graph, updates, [*(node for node in graph.nodes if node in late), output])


def order_unchecked(graph: Graph) -> None:
    """Moves the updates of the state to the end of a graph without stacked results.

    Unlike order_updates, it checks no value, so values may be NaN as they may in PyTorch. The graph's last input
    becomes one more result, because the node with the memory budget needs a reader.
    """
    output = graph.find_nodes(op="output")[0]
    _skip_copies(graph)
    updates, late = _move_updates_last(graph, output.args[0])
    with graph.inserting_before(next((node for node in graph.nodes if node in late), output)):
        budget = _like(graph, graph.find_nodes(op="placeholder")[-1], _REQUIRE_FINITE, [], _MEMORY_BUDGET)
        if updates:
            _detach_old_values(graph, updates, [*(node for node in graph.nodes if node in late), output])
    output.args = ([*output.args[0], budget],)


def _skip_copies(graph: Graph) -> None:
    """Removes the copies of an update's results into the old tensors, which the runner does not need."""
    for node in list(graph.nodes):
        source = node.args[1] if node.target is aten.copy.default else None
        if isinstance(source, Node) and _update_of(source):
            node.replace_all_uses_with(source)


def _move_updates_last(graph: Graph, results: Sequence[Node]) -> tuple[list[Node], set[Node]]:
    """Moves the updates in place, and all that is computed from them, to the end of the graph.

    It returns those updates, and the set of all nodes that it has moved.
    """
    live = _ancestors([*results, *graph.find_nodes(op="call_function", target=CHECK)])
    updates = _choose_in_place([node for node in graph.nodes if node in live and node.target in (SGD_STEP, ADAMW_STEP)])
    late = _descendants(graph, updates) & live
    output = graph.find_nodes(op="output")[0]
    for node in [node for node in graph.nodes if node in late]:
        output.prepend(node)
    return updates, late


def _update_of(node: Node) -> Node | None:
    """Returns the update of which a node selects a result, or rounds one."""
    source = node.args[0] if node.args else None
    if node.target is ROUND and isinstance(source, Node):
        return _update_of(source)
    return source if isinstance(source, Node) and source.target in (SGD_STEP, ADAMW_STEP) else None


def _choose_in_place(updates: Sequence[Node]) -> list[Node]:
    """Returns the updates that overwrite their variables, and makes the others work on copies."""
    needed = _ancestors(update.args[_GRADIENT] for update in updates)
    chosen: list[Node] = []
    for update in updates:
        earlier = _update_of(update.args[_PARAMETER])  # type: ignore[arg-type]  # Nesterov's step is two updates.
        operands = (_original(update.args[i]) for i in (_PARAMETER, _STATE) if update.args[i] is not None)
        is_on_variable = earlier in chosen if earlier else all(x.op == "placeholder" for x in operands)
        in_place = bool(update.args[_IN_PLACE]) and update not in needed and is_on_variable
        update.update_arg(_IN_PLACE, in_place)
        if in_place:
            chosen.append(update)
            for i in (_PARAMETER, _STATE):
                update.update_arg(i, update.args[i] and _original(update.args[i]))
            for rounding in [user for item in update.users for user in item.users if user.target is ROUND]:
                rounding.update_arg(ROUNDS_IN_PLACE, True)
    return chosen


def _detach_old_values(graph: Graph, updates: Sequence[Node], late: Sequence[Node]) -> None:
    """Detaches each value that is computed before the updates and read after them.

    Such a value may be a view of a variable, which an update in place would overwrite.
    """
    overwritten = {update.args[i] for update in updates for i in (_PARAMETER, _STATE)}
    known, detached = set(late), {}
    for node in late:
        own = (node.args[_PARAMETER], node.args[_STATE]) if node in updates else ()
        for value in node.all_input_nodes:
            source = _original(value)
            is_safe = source.op == "placeholder" and source not in overwritten
            if value in known or value in own or is_safe:
                continue
            if value not in detached:
                detached[value] = _like(graph, value, _DETACH)
            node.replace_input_with(value, detached[value])


def _original(node: Any) -> Any:
    while node.target in (aten.clone.default, aten.alias.default, aten.detach.default):
        node = node.args[0]
    return node


def _like(graph: Graph, value: Node, op: Any, *args: Any) -> Node:
    """Adds a call whose result has the shape and the type of its first argument."""
    node = graph.call_function(op, (value, *args))
    node.meta["val"] = value.meta["val"]
    return node


def _ancestors(nodes: Iterable[Any]) -> set[Node]:
    """Returns the nodes and everything that they are computed from."""
    found: set[Node] = set()
    pending = list(nodes)
    while pending:
        node = pending.pop()
        if node not in found:
            found.add(node)
            pending += node.all_input_nodes
    return found


def _descendants(graph: Graph, sources: Iterable[Node]) -> set[Node]:
    """Returns the sources and everything that is computed from them."""
    found = set(sources)
    for node in graph.nodes:
        if not found.isdisjoint(node.all_input_nodes):
            found.add(node)
    return found
