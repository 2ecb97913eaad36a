"""Adapts PyTorch's Python functions to the mesh, above autograd. This holds for the threads that start later too."""

from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

import torch
import torch.nn.functional as F
from torch import Tensor
from torch.overrides import TorchFunctionMode

from .._capture.autocast_rules import with_autocast_types
from .._capture.environment import REPLACEMENTS, TRANSPARENT, without_dispatch
from .._capture.scalars import LARGEST_EXACT_INTEGER
from .._ops.aten import aten, tensors_in
from .._ops.attention import attention, fits
from .arrays import noting_source
from .dispatcher import Dispatcher, can_move
from .generators import GPU_GENERATOR
from .memory import note_array
from .moves import Moves
from .names import CPU, GPU, named
from .placement import Placement
from .scalar_arguments import without_reads
from .tensor import DeviceTensor, StagedTensor, WrapperTensor, device_of, elements_of, is_on_mesh, on_host, with_device

_Handler = Callable[[Any, Sequence[Any], dict[str, Any]], Any]

_IN_PLACE_OPERATORS = ("add", "sub", "mul", "truediv", "div", "floordiv", "mod", "pow", "and", "or", "xor")
_NOT_WRITING = ("requires_grad_", "share_memory_", "detach_", "set_", "rename_")
_FILL_VALUES: dict[Any, int | None] = {torch.empty: 0, torch.zeros: 0, torch.ones: 1, torch.full: None}
_DROPOUTS = (F.dropout, F.dropout1d, F.dropout2d, F.dropout3d, F.alpha_dropout, F.feature_alpha_dropout)
# Each of these functions pools over this many axes.
_FRACTIONAL_POOLS = {getattr(F, f"fractional_max_pool{n}d{x}"): n for n in (2, 3) for x in ("", "_with_indices")}
_COMPARISONS = [form.format(name) for name in ("eq", "ne", "lt", "le", "gt", "ge") for form in ("{}", "__{}__")]
# Tensor.backward calls the other function, which older versions do not hand to a mode.
_REACHES_MODE = "handle_torch_function" in torch.autograd.backward.__code__.co_names
_BACKWARD = torch.autograd.backward if _REACHES_MODE else Tensor.backward
_DROPOUT_POSITION = 4  # This is the position of dropout_p among the arguments of attention.
_MIN_DEVICE_MASK = 1 << 20  # A comparison on the host with at least this many results moves to the device.


def _has_device_tensor(*arguments: Any) -> bool:
    return any(type(x) is DeviceTensor for x in tensors_in(arguments))


def _is_in_custom_function() -> bool:
    is_in_backward = torch._C._current_graph_task_id() != -1
    return not torch.is_grad_enabled() and (is_in_backward or not torch._C._is_fwd_grad_enabled())


def _is_outer_comparison(operands: Sequence[Any]) -> bool:
    """Reports whether a row and a column of host integers, which are exact as floats, broadcast to a large matrix."""
    operands = [elements_of(x) for x in operands]
    if len(operands) != 2 or not all(type(x) is Tensor and x.dtype is torch.int64 and x.is_cpu for x in operands):
        return False
    row, column = sorted(operands, key=Tensor.dim)
    is_outer = row.dim() == 1 and column.shape[-1] == 1 and row.numel() * column.numel() >= _MIN_DEVICE_MASK
    return is_outer and all(-LARGEST_EXACT_INTEGER <= x.min() and x.max() <= LARGEST_EXACT_INTEGER for x in operands)


class _SimplifiedMask(NamedTuple):
    """The arguments and the result of a call of _split_mask."""

    mask: Tensor
    size: tuple[int, int]
    elements: Tensor
    """A copy of the mask, which shows whether the script has changed it since."""
    result: tuple[Tensor | None, bool]


class Functions(TorchFunctionMode):
    """The TorchFunctionMode of a session. It has a handler for each function that must behave otherwise on the mesh."""

    def __init__(self, dispatcher: Dispatcher, placement: Placement) -> None:
        super().__init__()
        self._dispatcher = dispatcher
        self._placement = placement
        self._moves = Moves(dispatcher)
        self._mask: _SimplifiedMask | None = None
        writers = [name for name in dir(Tensor) if name.endswith("_") and name[0] != "_" and name not in _NOT_WRITING]
        writers += [*(f"__i{name}__" for name in _IN_PLACE_OPERATORS), "__setitem__"]
        self._handlers: dict[Any, _Handler] = {getattr(Tensor, name): self._write for name in writers}
        self._handlers |= self._moves.handlers
        self._handlers |= dict.fromkeys(_DROPOUTS, self._dropout)
        self._handlers |= dict.fromkeys(_FRACTIONAL_POOLS, self._fractional_pool)
        self._handlers |= dict.fromkeys(_FILL_VALUES, self._create)
        self._handlers |= {getattr(Tensor, name): self._compare for name in _COMPARISONS}
        self._handlers |= dict.fromkeys(TRANSPARENT, self._within_mode)
        self._handlers |= {function: _on_device(replacement) for function, replacement in REPLACEMENTS.items()}
        self._handlers |= {
            _BACKWARD: self._backward,
            Tensor.numpy: _share,
            Tensor.__array__: _share,
            torch.as_tensor: self._from_array,
            torch.asarray: self._from_array,
            Tensor.pin_memory: lambda _, args, __: args[0],
            Tensor.share_memory_: self._share_memory,
            Tensor.bernoulli_: self._write_mask,
            F.scaled_dot_product_attention: self._any_attention,
            torch.histc: _histogram,
            Tensor.histc: _histogram,
            torch.tensor_split: self._with_host_indices,
            Tensor.tensor_split: self._with_host_indices,
        }
        self._handlers |= without_reads(lambda func: self._handlers.get(func, self._moves.call))

    def __torch_function__(self, func: Any, types: Any, args: Sequence[Any] = (), kwargs: Any = None) -> Any:
        if torch._C._is_any_autocast_enabled() and self._handlers:
            return self._within_autocast(func, args, kwargs or {})
        handler = self._handlers.get(func)
        if handler is not None:
            return handler(func, args, kwargs or {})
        return self._moves.call(func, args, kwargs) if kwargs else func(*args)

    def _within_autocast(self, func: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        """Applies the mesh's rules in place of PyTorch's, which would round the operands of a product."""
        if func is F.multi_head_attention_forward:
            return self._within_mode(func, args, kwargs)
        with torch._C._DisableAutocast():
            args, kwargs = with_autocast_types(func, args, kwargs)
            return self.__torch_function__(func, (), args, kwargs)

    def run_within(self, function: Callable[..., Any], *args: Any) -> Any:
        """Runs the body of a new thread within this mode, because PyTorch keeps its modes for each thread."""
        with self:
            return function(*args)

    def close(self) -> None:
        """Removes all handlers, so that threads which outlive the session get plain PyTorch."""
        self._handlers.clear()

    def _from_array(self, func: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        return noting_source(self._moves.call(func, args, kwargs), *args, *kwargs.values())

    def _share_memory(self, func: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        """Brings a tensor of the CPU back for the other processes. One on the GPU is left alone, as by PyTorch."""
        (tensor,) = args
        if device_of(tensor) is GPU:
            return tensor
        if type(tensor) is DeviceTensor:
            self._placement.bring_back_some([tensor])
        return func(tensor)

    def _create(self, func: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        """Puts a step's new floats on the device if they are meant for it, as in zeros(n, device=x.device).

        Libraries fill such buffers through views and through out, and a buffer on the client would force those calls to
        run there.
        """
        dispatcher = self._dispatcher
        is_for_device = is_on_mesh(kwargs.get("device")) and dispatcher.step.is_under_way
        if is_for_device and kwargs.keys() <= {"device", "dtype"}:
            like = func(*args, **{**kwargs, "device": "meta"})
            value = args[1] if func is torch.full else _FILL_VALUES[func]
            is_float = like.is_floating_point() and like.dtype is not torch.float64
            if is_float and like.dim() and like.numel() and isinstance(value, (int, float)):
                options = {"dtype": like.dtype, "device": named(kwargs["device"])}
                return dispatcher.dispatch(aten.full.default, (list(like.shape), value), options)
        return self._moves.call(func, args, kwargs)

    def _compare(self, func: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        """Runs a large comparison of host integers on the device, so that its result need not be uploaded.

        A library's fused loss compares its labels with arange(vocabulary) to get a one-hot mask. Only code within a
        custom autograd function is treated so, because a model's attention masks are more useful on the client.
        """
        dispatcher = self._dispatcher
        if dispatcher.step.is_under_way and _is_in_custom_function() and not kwargs and _is_outer_comparison(args):
            # The runner computes with integers on its CPU, so floats are passed.
            mask = func(*(dispatcher.copy_of(elements_of(x).float()) for x in args))
            return with_device(mask, GPU) if StagedTensor in map(type, args) else mask
        return func(*args, **kwargs)

    def _within_mode(self, func: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        """Keeps the mode active in a function that runs more of the script's code, or that calls attention."""
        with self:
            return without_dispatch(func)(*args, **kwargs)

    def _backward(self, func: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        is_outermost = torch._C._current_graph_task_id() == -1
        self._within_mode(func, args, kwargs)
        if is_outermost and self._dispatcher.step.has_begun:
            self._dispatcher.end_backward()

    def _write(self, func: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        """Handles a method in place. A host tensor that is about to get the device's results moves there first."""
        gets_results = type(args[0]) is not DeviceTensor and _has_device_tensor(args[1:], *kwargs.values())
        if gets_results and self._placement.belongs_on_mesh(args[0]):
            self._placement.promote(args[0])
        return func(*args, **kwargs)

    def _write_mask(self, func: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        """Handles bernoulli_. The runner draws the GPU's masks, so a staged tensor would have to wait for its own."""
        if type(args[0]) is StagedTensor and self._dispatcher.has_mesh:
            self._placement.promote(args[0])
        return self._write(func, args, kwargs)

    def _dropout(self, func: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        """Uploads a staged input of dropout, which would otherwise have to wait for its mask."""
        if kwargs.get("training") and kwargs.get("p") and not kwargs.get("inplace"):
            return func(self._uploaded(args[0]), *args[1:], **kwargs)
        return func(*args, **kwargs)

    def _fractional_pool(self, func: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        """Draws the regions from the generator of the input's device, which the function itself cannot name."""
        x, axes = args[0], _FRACTIONAL_POOLS[func]
        if kwargs.get("_random_samples") is None and x.dim() > axes:
            shape = len(x) if x.dim() > axes + 1 else 1, x.shape[-axes - 1], axes
            samples = self._moves.call(torch.rand, shape, {"dtype": x.dtype, "device": device_of(x)})
            kwargs = {**kwargs, "_random_samples": samples}
        return func(*args, **kwargs)

    def _uploaded(self, tensor: Tensor) -> Tensor:
        """Returns a copy on the mesh of a staged tensor, to which gradients flow back. Any other stays as it is."""
        if type(tensor) is not StagedTensor or not self._dispatcher.has_mesh or not can_move(tensor._elements):
            return tensor
        return self._dispatcher.move(tensor._elements.clone(), GPU).copy_(tensor)

    def _with_host_indices(self, func: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        """Downloads all arguments but the first, for a function such as tensor_split that reads their memory."""

        return func(args[0], *map(on_host, args[1:]), **{name: on_host(x) for name, x in kwargs.items()})

    def _any_attention(self, func: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        """Uploads a staged query if attention has dropout, so that a seed gives the GPU one mask."""
        dropout = args[_DROPOUT_POSITION] if len(args) > _DROPOUT_POSITION else kwargs.get("dropout_p")
        if dropout and args:
            args = [self._uploaded(args[0]), *args[1:]]
        return _on_device(self._attention)(func, args, kwargs)

    def _attention(
        self,
        query: Tensor,
        key: Tensor,
        value: Tensor,
        attn_mask: Tensor | None = None,
        dropout_p: float = 0.0,
        is_causal: bool = False,
        **options: Any,
    ) -> Any:
        """Replaces scaled_dot_product_attention on the device, and first simplifies a boolean mask on the host."""
        if type(attn_mask) is StagedTensor and attn_mask.dtype is torch.bool:
            attn_mask = attn_mask._elements
        is_host_mask = type(attn_mask) is Tensor and attn_mask.dtype is torch.bool and attn_mask.dim() >= 2
        if is_host_mask and not is_causal and fits(query, key, value, attn_mask, options.get("enable_gqa", False)):
            assert attn_mask is not None
            attn_mask, is_causal = self._simplified(attn_mask, (query.shape[-2], key.shape[-2]))
        generator = GPU_GENERATOR if device_of(query) is GPU else None
        result = attention(query, key, value, attn_mask, dropout_p, is_causal, generator=generator, **options)
        # PyTorch's own result has the query's order of axes in memory, and scripts call view on it.
        if query.dim() == 4 and query.stride(1) < query.stride(2):
            result = result.transpose(1, 2).contiguous().transpose(1, 2)
        return result

    def _simplified(self, mask: Tensor, size: tuple[int, int]) -> tuple[Tensor | None, bool]:
        """Returns an equivalent mask, which is smaller if it can be, and whether attention is causal too.

        All layers that share a mask get the same result of _split_mask, which is therefore uploaded once.
        """
        last = self._mask
        if last is None or last.mask is not mask or last.size != size or not torch.equal(last.elements, mask):
            last = self._mask = _SimplifiedMask(mask, size, mask.clone(), _split_mask(mask, size))
        return last.result


def _share(func: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
    array = func(*args, **kwargs)
    if not isinstance(args[0], WrapperTensor):
        note_array(args[0], array)
    return array


def _histogram(func: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
    """Lets histc count the GPU's integers, as a mixture of experts does. Only CUDA has a kernel for them."""
    if not args or args[0].is_floating_point() or device_of(args[0]) is CPU or kwargs.get("out") is not None:
        return func(*args, **kwargs)
    x, *rest = args
    options = dict(zip(("bins", "min", "max"), rest)) | kwargs
    bound = max(abs(options.get("min", 0)), abs(options.get("max", 0)))
    is_exact = 0 < bound < LARGEST_EXACT_INTEGER and x.numel() <= LARGEST_EXACT_INTEGER
    return func(x.float() if is_exact else x.double(), *rest, **kwargs).to(x.dtype)


def _on_device(replacement: Callable[..., Any]) -> _Handler:
    """Returns a handler that calls a replacement only if the call has a device tensor and none of float64."""

    def handler(func: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        is_wide = any(x.dtype is torch.float64 for x in tensors_in([args, *kwargs.values()]))
        return (replacement if _has_device_tensor(args, *kwargs.values()) and not is_wide else func)(*args, **kwargs)

    return handler


def _split_mask(mask: Tensor, size: tuple[int, int]) -> tuple[Tensor | None, bool]:
    """Returns an equivalent mask, which is one row of padding if it can be, and whether attention is causal too."""
    last_row = mask[..., -1:, :]
    if torch.equal(mask, last_row.expand_as(mask)):
        return last_row.clone(), False
    if mask.shape[-2:] == size and torch.equal(mask, last_row & torch.ones(size, dtype=torch.bool).tril_()):
        return last_row.clone(), True
    return mask, False
