"""Rejects the calls that PyTorch's kernels reject, but that its meta functions and the runner would accept.

A condition on a tensor's elements becomes an assertion, which is a call of aten._assert_async. A script queues it and a
trace records it like any other call, so it costs no wait. The runner checks indices and integer divisors itself.
"""

import functools
import itertools
import math
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import Any, NamedTuple

import torch
import torch.nn.functional as F
from torch import Tensor

from .._base.source import callers
from .aten import aten, bind, name_of

ASSERTIONS = (aten._assert_async.default, aten._assert_async.msg)
INVALID_PROBABILITIES = "probability tensor contains either `inf`, `nan` or element < 0"
_MAX_FRAMES = 16  # The function that tests a condition is within this many frames of the operator.
_SUM = 0  # This is the number of that mode of embedding_bag.
_MATMULS = {"aten.mm", "aten.bmm", "aten.mv", "aten.addmm", "aten.addmv", "aten.addbmm", "aten.baddbmm"}
_INDEXING = {
    f"aten.{name}"
    for names in (
        "index index_select index_put _index_put_impl index_add index_copy index_fill index_reduce take put gather",
        "scatter scatter_add scatter_reduce embedding _embedding_bag _embedding_bag_forward_only",
        "nll_loss_forward nll_loss2d_forward multi_margin_loss max_unpool2d max_unpool3d",
    )
    for name in names.split()
}
_DIVISIONS = {"aten.div", "aten.floor_divide", "aten.remainder", "aten.fmod"}

Arguments = Mapping[str, Any]


class Failure(NamedTuple):
    """The exception that PyTorch raises if a condition is false."""

    kind: type[Exception]
    message: str


def failure_of_assertion(args: Sequence[Any]) -> Failure:
    """Returns the failure for the arguments of one of ASSERTIONS."""
    return Failure(RuntimeError, args[1] if len(args) > 1 else "an assertion has failed")


def failure_of_test() -> Failure:
    """Returns what the running caller of aten._is_all_true raises for a false result.

    PyTorch calls that operator only to validate its arguments, so the caller can go on as if the result were true.
    """
    for frame in itertools.islice(callers(sys._getframe(1)), _MAX_FRAMES):
        module, function = frame.f_globals.get("__name__"), frame.f_code.co_name
        if module == "torch" and function == "_check_tensor_all_with":
            message = frame.f_locals["message"]
            if isinstance(message, str):
                return Failure(frame.f_locals["error_type"], message)
            return Failure(frame.f_locals["error_type"], "Expected cond to be True, but got False")
        if module == "torch.distributions.distribution" and function in ("__init__", "_validate_sample"):
            return Failure(ValueError, _distributions_message(frame.f_locals))
    return Failure(RuntimeError, "an element is outside the range that the operator accepts")


def _distributions_message(variables: Mapping[str, Any]) -> str:
    distribution = type(variables["self"]).__name__
    if "param" not in variables:
        return f"Expected value argument to be within the support of the distribution {distribution}"
    constraint = type(variables["constraint"]).__name__.lstrip("_")
    return f"Expected parameter {variables['param']} of distribution {distribution} to satisfy the constraint {constraint}"


def _assert(condition: Tensor, message: str) -> None:
    if condition.numel():
        aten._assert_async.msg(condition.all(), message)


def _is_probability(x: Tensor) -> Tensor:
    return x.clamp(0, 1) == x


def _bernoulli(given: Arguments) -> None:
    p = given.get("p", given["self"])
    if isinstance(p, Tensor):
        _assert(_is_probability(p), "Expected the probabilities of bernoulli to be between 0 and 1")


def _multinomial(given: Arguments) -> None:
    weights = given["self"]
    largest = weights.amax(-1)
    _assert((weights.amin(-1) >= 0) & (largest < math.inf), INVALID_PROBABILITIES)
    _assert(largest != 0, "invalid multinomial distribution (sum of probabilities <= 0)")


def _normal(given: Arguments) -> None:
    if isinstance(given["std"], Tensor):
        _assert(given["std"] >= 0, "normal expects all elements of std >= 0.0")


def _binary_cross_entropy(given: Arguments) -> None:
    _assert(_is_probability(given["self"]), "all elements of input should be between 0 and 1")
    _assert(_is_probability(given["target"]), "all elements of target should be between 0 and 1")


def _multilabel_margin_loss(given: Arguments) -> None:
    classes = torch.atleast_1d(given["self"]).shape[-1]
    _assert((given["target"] >= -1) & (given["target"] < classes), "argument #2 'target' is out of range")


def _embedding_bag(given: Arguments) -> None:
    offsets, count = given["offsets"], given["indices"].numel()
    _assert(offsets[:1] == 0, "offsets[0] has to be 0")
    _assert(offsets.clamp(0, count) == offsets, "offsets must be between 0 and the input's length")
    if given["include_last_offset"] and given["mode"] == _SUM and given["padding_idx"] < 0:
        _assert(offsets[-1:] == count, "the last offset should be the size of the indices tensor")


def _repeat_interleave(given: Arguments) -> None:
    if "self" not in given and given["output_size"] is not None:  # The other overloads lead to this one.
        _assert(given["repeats"] >= 0, "repeats can not be negative")
        _assert(given["repeats"].sum() == given["output_size"], "output_size must equal the sum of the repeats")


def _histc(given: Arguments) -> None:
    if given["min"] == given["max"]:
        _assert(given["self"].abs() < math.inf, "torch.histc: the range of the elements is not finite")


def _single_step(given: Arguments) -> None:
    """Checks linspace and logspace, which refuse a first value that their type cannot hold if it is the only one."""
    start, dtype = given["start"], given.get("dtype") or torch.float32
    if given["steps"] != 1 or not isinstance(start, Tensor) or start.is_complex() or given.get("base", 2) <= 0:
        return
    bits = start * math.log2(given["base"]) if "base" in given else start.abs().log2()
    if dtype.is_floating_point or dtype.is_complex:
        fits = ~((bits >= math.log2(torch.finfo(dtype).max)) & (bits < sys.float_info.max_exp))
    else:
        fits = bits < dtype.itemsize * 8
    _assert(fits, f"value cannot be converted to type {dtype} without overflow")


_ELEMENT_CHECKS: dict[str, Callable[[Arguments], None]] = {
    "aten._embedding_bag": _embedding_bag,
    "aten._embedding_bag_forward_only": _embedding_bag,
    "aten.bernoulli": _bernoulli,
    "aten.binary_cross_entropy": _binary_cross_entropy,
    "aten.histc": _histc,
    "aten.linspace": _single_step,
    "aten.logspace": _single_step,
    "aten.multilabel_margin_loss_forward": _multilabel_margin_loss,
    "aten.multinomial": _multinomial,
    "aten.normal": _normal,
    "aten.repeat_interleave": _repeat_interleave,
}


@functools.cache
def has_element_check(op: Any) -> bool:
    return name_of(op).rstrip("_") in _ELEMENT_CHECKS


def is_checked_by_runner(op: Any, result: torch.dtype) -> bool:
    """Reports whether a call with a result of this type must run even if nothing uses that, because it can fail."""
    name = name_of(op).rstrip("_")
    return name in _INDEXING or name in _DIVISIONS and not result.is_floating_point


def check_elements(op: Any, args: Sequence[Any], kwargs: Arguments) -> None:
    """Makes the assertions for a call that has been accepted, and whose operator has_element_check."""
    with torch.no_grad():
        _ELEMENT_CHECKS[name_of(op).rstrip("_")](bind(op, args, kwargs))


def one_hot(
    tensor: Tensor, num_classes: int = -1, checking: Callable[[], AbstractContextManager[None]] = nullcontext
) -> Tensor:
    """Replaces F.one_hot, which checks the classes only if they are in an ordinary tensor."""
    result = F.one_hot(tensor, num_classes)
    with checking():
        _assert((tensor >= 0) & (tensor < result.shape[-1]), "Class values must be non-negative and below num_classes.")
    return result


def check_arguments(op: Any, args: Sequence[Any], kwargs: Arguments) -> None:
    """Raises RuntimeError if a call's shapes, types or numbers are invalid. The tensors may be fake ones."""
    problem = _problem(name_of(op).rstrip("_"), bind(op, args, kwargs))
    if problem is not None:
        raise RuntimeError(f"{name_of(op)}: {problem}")


def _problem(name: str, given: Arguments) -> str | None:
    if name in _MATMULS and given["self"].dtype is torch.bool:
        return "not implemented for 'Bool'"
    if name == "aten.uniform" and given["from"] > given["to"]:
        return f"expects to return a [from, to) range, but found from={given['from']} > to={given['to']}"
    if name == "aten.multinomial":
        return _problem_of_multinomial(given)
    if name == "aten.index_add" and not _are_alike_except(given["self"], given["source"], given["dim"]):
        return "source tensor shape must match self tensor shape, excluding the specified dimension"
    return None


def _problem_of_multinomial(given: Arguments) -> str | None:
    if not given["self"].is_floating_point():
        return f"only supports floating-point dtypes for input, got: {given['self'].dtype}"
    if "out" in given and given["out"].dtype is not torch.int64:
        return f"expects Long tensor out, got: {given['out'].dtype}"
    return "cannot sample n_sample <= 0 samples" if given["num_samples"] <= 0 else None


def _are_alike_except(a: Tensor, b: Tensor, dim: int) -> bool:
    """Reports whether two tensors have the same shape, apart from one axis."""
    if not a.dim() or not b.dim():
        return a.dim() == b.dim()
    axis = dim % a.dim()
    return a.shape[:axis] + a.shape[axis + 1 :] == b.shape[:axis] + b.shape[axis + 1 :] and a.dim() == b.dim()
