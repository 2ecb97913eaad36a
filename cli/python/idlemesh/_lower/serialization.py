"""Converts a lowered graph to bytes and back. The bytes are compressed JSON, so reading them executes nothing."""

import base64
import functools
import json
import operator
import zlib
from typing import Any

import torch
from torch.fx import Graph, GraphModule, Node
from torch.fx._lazy_graph_module import _LazyGraphModule

from .._ops.aten import Spec
from .functional import CALL, HALF

_NAMED = (torch.dtype, torch.layout, torch.memory_format)


def _encoded(x: Any) -> Any:
    """Returns a value for JSON, in which anything but a list or a primitive is an object with its kind as the key."""
    if isinstance(x, Node):
        return {"node": x.name}
    if isinstance(x, list):
        return list(map(_encoded, x))
    if isinstance(x, tuple):
        return {"tuple": list(map(_encoded, x))}
    if isinstance(x, Spec):
        return {"spec": [str(x.dtype), *x.shape]}
    if isinstance(x, torch._ops.OpOverload):
        return {"name": f"torch.ops.{x}"}
    if isinstance(x, _NAMED):
        return {"name": str(x)}
    if isinstance(x, torch.device):
        return {"device": str(x)}
    if isinstance(x, torch.Tensor):
        data = x.detach().flatten().clone(memory_format=torch.contiguous_format).view(torch.uint8).numpy()
        return {"tensor": [base64.b64encode(data.tobytes()).decode(), str(x.dtype), *x.shape]}
    return {"getitem": None} if x is operator.getitem else x


def dumps(module: GraphModule) -> bytes:
    """Returns a graph as bytes. It raises TypeError if an argument has no form in JSON."""
    rows = []
    for node in module.graph.nodes:
        constant = getattr(module, node.target) if node.op == "get_attr" else None
        kwargs = list(node.kwargs.items())
        meta = node.meta.get("val"), node.meta.get(CALL), node.meta.get(HALF)
        rows.append(_encoded([node.op, node.name, node.target, node.args, kwargs, *meta, constant]))
    return zlib.compress(json.dumps(rows).encode(), 1)


@functools.cache
def _named(name: str) -> Any:
    return operator.attrgetter(name.removeprefix("torch."))(torch)


def _tensor(data: str, dtype: str, *shape: int) -> torch.Tensor:
    if not data:
        return torch.empty(shape, dtype=_named(dtype))
    return torch.frombuffer(bytearray(base64.b64decode(data)), dtype=_named(dtype)).view(shape)


def loads(data: bytes) -> GraphModule:
    graph = Graph()
    nodes: dict[str, Node] = {}
    constants = {}
    decoders: dict[str, Any] = {
        "node": nodes.__getitem__,
        "tuple": lambda items: tuple(map(decoded, items)),
        "spec": lambda fields: Spec(torch.Size(fields[1:]), _named(fields[0])),
        "name": _named,
        "device": torch.device,
        "tensor": lambda fields: _tensor(*fields),
        "getitem": lambda _: operator.getitem,
    }

    def decoded(x: Any) -> Any:
        if type(x) is not dict:
            return list(map(decoded, x)) if type(x) is list else x
        ((kind, content),) = x.items()
        return decoders[kind](content)

    for row in json.loads(zlib.decompress(data)):
        op, name, target, args, kwargs, spec, call, is_half, constant = decoded(row)
        nodes[name] = graph.create_node(op, target, args, dict(kwargs), name)
        nodes[name].meta["val"] = spec
        nodes[name].meta[CALL] = call
        nodes[name].meta[HALF] = is_half
        if constant is not None:
            constants[target] = constant
    return _LazyGraphModule(constants, graph)
