"""Makes a function behave as it will on the mesh: on one device, in float32, and without fused CPU operators.

These changes are at the level of PyTorch's Python functions, above autograd. They affect only the calling thread.
"""

import functools
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, nullcontext
from types import FunctionType
from typing import Any

import numpy as np
import torch
import torch.nn.functional as F
from torch import Tensor
from torch.overrides import TorchFunctionMode

from .._ops.aten import DATA_DEPENDENT, tensors_in
from .._ops.attention import attention
from .._ops.checks import one_hot
from .._ops.cross_entropy import cross_entropy
from .autocast_rules import with_autocast_types
from .masked import Selections, call_lazily, is_selection, realized
from .placeholder import is_number, refuse
from .recorder import Recorder

# PyTorch turns a TorchFunctionMode off while it handles a function. These functions run more of the user's code, or
# call attention, so the mode must be turned on again inside them.
TRANSPARENT = {Tensor.backward, torch.autograd.backward, torch.autograd.grad, F.multi_head_attention_forward}
# These functions can read a tensor's memory without the dispatcher, where the recorder would not see them.
_READERS = {
    *(Tensor.tolist, Tensor.numpy, Tensor.__array__, Tensor.__dlpack__, Tensor.__reduce_ex__),
    *(Tensor.__format__, Tensor.__repr__, Tensor.__float__, Tensor.__int__, Tensor.__index__),
}
# These functions make a tensor from Python data, which is their argument at the given position.
_CONSTRUCTORS = {torch.tensor: 0, torch.as_tensor: 0, torch.asarray: 0, Tensor.new_tensor: 1}
_MOVES = (Tensor.cuda, Tensor.pin_memory, Tensor.to)
_SPLITS = (torch.tensor_split, Tensor.tensor_split)  # These read a tensor of indices without dispatching.
_OPERATORS = (
    "add",
    "sub",
    "mul",
    "div",
    "truediv",
    "floordiv",
    "floor_divide",
    "mod",
    "remainder",
    "pow",
    "neg",
    "abs",
)
_ARITHMETIC = {form.format(name) for name in _OPERATORS for form in ("{}", "__{}__", "__r{}__")}
_OUT_OF_PLACE = {f"{name}_": name for name in _OPERATORS} | {f"__i{name}__": f"__{name}__" for name in _OPERATORS}


@functools.cache
def without_dispatch(function: FunctionType) -> FunctionType:
    """Returns a copy of a function of PyTorch that does not hand itself to the active mode again."""
    checks = {name: lambda *_: False for name in function.__globals__ if name.startswith("has_torch_function")}
    copy = FunctionType(function.__code__, function.__globals__ | checks, None, function.__defaults__)
    copy.__kwdefaults__ = function.__kwdefaults__
    return copy


def on_cpu(device: Any) -> Any:
    """Returns the CPU for an argument that names any device but meta. Any other argument is returned as it is."""
    is_device = isinstance(device, (str, torch.device)) or type(device) is int
    return torch.device("cpu") if is_device and str(device) != "meta" else device


class OnCPU(TorchFunctionMode):
    """Keeps every tensor on the CPU, and lets autocast only raise precision, as it does on the mesh."""

    def __torch_function__(self, func: Any, types: Any, args: Sequence[Any] = (), kwargs: Any = None) -> Any:
        kwargs = kwargs or {}
        if func in TRANSPARENT:
            with self, nullcontext() if func is F.multi_head_attention_forward else torch._C._DisableAutocast():
                return without_dispatch(func)(*args, **kwargs)
        if func in (Tensor.cuda, Tensor.pin_memory):
            return args[0]
        if func is Tensor.to and len(args) > 1:
            args = [args[0], on_cpu(args[1]), *args[2:]]
        if "device" in kwargs:
            kwargs = {**kwargs, "device": on_cpu(kwargs["device"])}
        is_autocast = torch._C._is_any_autocast_enabled()
        with torch._C._DisableAutocast():
            if is_autocast:
                args, kwargs = with_autocast_types(func, args, kwargs, self._convert)
            return self.call(func, args, kwargs)

    def _convert(self, x: Tensor, dtype: torch.dtype) -> Any:
        return self.call(Tensor.to, [x, dtype], {})

    def call(self, func: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        return func(*args, **kwargs)


class WhileRecording(OnCPU):
    """The mode in which a function is recorded.

    Besides keeping tensors on the CPU, it tells the recorder when Python reads a tensor's elements. It also replaces
    the operators that exist only on a CPU or that would waste the device's memory.
    """

    def __init__(self, recorder: Recorder) -> None:
        super().__init__()
        self._recorder = recorder
        self._selections = Selections()
        self._replacements: dict[Any, Callable[..., Any]] = {
            Tensor.item: self._item,
            Tensor.__deepcopy__: lambda tensor, _: tensor.detach().clone().requires_grad_(tensor.requires_grad),
            Tensor.__getitem__: self._index,
            torch.equal: self._equal,
            Tensor.equal: self._equal,
            Tensor.__bool__: self._truth,
            Tensor.data.__set__: recorder.rebind,  # type: ignore[attr-defined]
            F.scaled_dot_product_attention: attention,
            **REPLACEMENTS,
            F.one_hot: functools.partial(one_hot, checking=recorder.checking),
            # Only the fused path of nn.TransformerEncoder needs a padding mask that is aligned.
            torch._nested_tensor_from_mask_left_aligned: lambda *_: False,
        }
        # The other functions run as they are, unless an argument needs attention.
        self._special = {*TRANSPARENT, *_MOVES, *_READERS, *_CONSTRUCTORS, *_SPLITS, *self._replacements}

    def __torch_function__(self, func: Any, types: Any, args: Sequence[Any] = (), kwargs: Any = None) -> Any:
        is_plain = func not in self._special and not self._selections.exist and not (args and is_number(args[0]))
        if is_plain and not (kwargs and "device" in kwargs) and not torch._C._is_any_autocast_enabled():
            return func(*args, **kwargs) if kwargs else func(*args)
        if func is not Tensor.backward and func is not torch.autograd.backward:
            return super().__torch_function__(func, types, args, kwargs)
        with self._recorder.around_backward():
            return super().__torch_function__(func, types, args, kwargs)

    def call(self, func: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        """Calls a function of PyTorch, or a replacement if the recorder could not follow the original."""
        if self._selections.are_among(args, kwargs):
            result = call_lazily(func, args, kwargs)
            if result is not NotImplemented:
                return result
            args, kwargs = realized((args, kwargs))
        if func in _READERS:
            value = self._recorder.read(args[0])
            with torch._C._DisableTorchDispatch():
                result = func(value.detach(), *args[1:], **kwargs)
            if isinstance(result, np.ndarray):
                result.flags.writeable = False  # The recorder would not see a change through NumPy.
            return result
        if func in _CONSTRUCTORS and len(args) > _CONSTRUCTORS[func]:
            at = _CONSTRUCTORS[func]
            if isinstance(args[at], (list, tuple)) and _has_tensor(args[at]):
                args = [*args[:at], _stacked(args[at]), *args[at + 1 :]]
                dtype = kwargs.get("dtype", args[0].dtype)
                return args[at].to(dtype).requires_grad_(kwargs.get("requires_grad", False))
        if func in _SPLITS:
            for indices in tensors_in([*args[1:], kwargs.get("tensor_indices_or_sections")]):
                if not self._recorder.is_known(indices):
                    refuse(DATA_DEPENDENT)
                self._recorder.read(indices)
        if args and is_number(args[0]) and func not in self._replacements:
            return _on_number(func, args, kwargs)
        return self._replacements.get(func, func)(*args, **kwargs)

    def _index(self, x: Tensor, index: Any) -> Tensor:
        if is_selection(x, index) and not all(map(self._recorder.is_known, (x, index))):
            return self._selections.select(x, index)
        return x[index]

    def _equal(self, input: Tensor, other: Tensor) -> bool:
        """Replaces torch.equal. Python reads only the boolean, so other batches can share the recording."""
        if self._recorder.is_known(input) and self._recorder.is_known(other):
            return torch.equal(input, other)
        return input.shape == other.shape and bool((input == other).all())

    def _item(self, tensor: Tensor) -> Any:
        """Replaces Tensor.item.

        A number that only the mesh can compute is returned as a tensor without axes, which the user's code can still
        return as a metric or use as an operand.
        """
        if self._recorder.is_known(tensor) or tensor.dtype is torch.bool or tensor.numel() != 1:
            return tensor.item()
        number: Any = tensor.detach().reshape(()).clone()
        number = number.float() if number.is_floating_point() and number.element_size() < 4 else number
        number.is_number = True
        return number

    def _truth(self, tensor: Tensor) -> bool:
        """Replaces bool(tensor).

        nn.Transformer tests whether its mask is causal, and is told no if the mask is not known. That answer is safe,
        because it is only a hint and the mask is applied either way.
        """
        frame: Any = sys._getframe()
        while frame.f_code.co_filename == __file__:
            frame = frame.f_back
        if frame.f_code.co_name == "_detect_is_causal_mask" and not self._recorder.is_known(tensor):
            return False
        # Converting to bool first lets all batches with the same truth value share the recording.
        return bool(tensor if self._recorder.is_known(tensor) else tensor.bool())


def _on_number(func: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
    """Calls a method of a tensor that stands for the Python number from Tensor.item.

    The tensor must behave as that number would: arithmetic on numbers gives a number, and += makes a new one.
    """
    name = getattr(func, "__name__", "")
    if name in _OUT_OF_PLACE:
        name = _OUT_OF_PLACE[name]
        func = getattr(Tensor, name)
    result = func(*args, **kwargs)
    if name in _ARITHMETIC and isinstance(result, Tensor) and all(map(is_number, tensors_in(args))):
        result.is_number = True  # type: ignore[attr-defined]
    return result


def _has_tensor(data: Any) -> bool:
    return any(map(_has_tensor, data)) if isinstance(data, (list, tuple)) else isinstance(data, Tensor)


def _stacked(data: Any) -> Tensor:
    """Returns what torch.tensor makes of nested lists of numbers and of tensors with one element."""
    if isinstance(data, (list, tuple)):
        return torch.stack([_stacked(item) for item in data])
    return data.detach().reshape(()) if isinstance(data, Tensor) else torch.tensor(data)


def _ctc_loss(log_probs: Tensor, targets: Tensor, frames: Any, lengths: Any, **options: Any) -> Tensor:
    """Passes the lengths as tensors. With lists, PyTorch calls an overload whose shapes it cannot infer."""
    return F.ctc_loss(log_probs, targets, torch.as_tensor(frames), torch.as_tensor(lengths), **options)


def _lstm(*args: Any) -> Any:
    """Computes torch.lstm without oneDNN, which PyTorch uses unless the input is packed or the state is projected."""
    if isinstance(args[1], Tensor) or args[1][0].shape[-1] != args[1][1].shape[-1]:
        return torch.lstm(*args)
    x, (first_h, first_c), weights, has_biases, layers, dropout, training, bidirectional, batch_first = args
    directions, count = 2 if bidirectional else 1, 4 if has_biases else 2
    x = x.transpose(0, 1) if batch_first else x
    last_h, last_c = [], []
    for layer in range(layers):
        outputs = []
        for direction in range(directions):
            i = layer * directions + direction
            output, h, c = _lstm_layer(x, first_h[i], first_c[i], direction == 1, *weights[i * count : (i + 1) * count])
            outputs.append(output)
            last_h.append(h)
            last_c.append(c)
        x = torch.cat(outputs, -1)
        if layer < layers - 1:
            x = F.dropout(x, dropout, training)
    return x.transpose(0, 1) if batch_first else x, torch.stack(last_h), torch.stack(last_c)


def _lstm_layer(
    x: Tensor,
    h: Tensor,
    c: Tensor,
    reverse: bool,
    w_ih: Tensor,
    w_hh: Tensor,
    b_ih: Tensor | None = None,
    b_hh: Tensor | None = None,
) -> tuple[Tensor, Tensor, Tensor]:
    """Runs one direction of an LSTM layer over the first axis of x, and returns the outputs and the last h and c."""
    order = -1 if reverse else 1
    outputs = []
    for from_input in F.linear(x, w_ih, b_ih).unbind()[::order]:
        input_gate, forget_gate, candidate, output_gate = (from_input + F.linear(h, w_hh, b_hh)).chunk(4, -1)
        c = forget_gate.sigmoid() * c + input_gate.sigmoid() * candidate.tanh()
        h = output_gate.sigmoid() * c.tanh()
        outputs.append(h)
    return torch.stack(outputs[::order]), h, c


REPLACEMENTS: dict[Any, Callable[..., Any]] = {
    F.cross_entropy: cross_entropy,
    F.ctc_loss: _ctc_loss,
    F.one_hot: one_hot,
    torch.lstm: _lstm,
}
"""The functions of PyTorch that scripts and traced functions both replace by a form that suits the mesh."""


class _CompilerFlags:
    """Makes torch.compiler report that code is being compiled, but only in the threads that record.

    Libraries skip their tests of tensors' values under a compiler, and those tests could not be recorded. PyTorch's own
    flags hold for the whole process, so its functions is_compiling and is_exporting are wrapped instead while any
    thread records. Every other thread gets the original answer.
    """

    def __init__(self) -> None:
        self._thread = threading.local()
        self._lock = threading.Lock()
        self._users = 0
        self._originals: dict[str, Callable[[], bool]] = {}

    @contextmanager
    def set(self, compiling: bool) -> Iterator[None]:
        before = getattr(self._thread, "compiling", False)
        self._count(1)
        self._thread.compiling = compiling
        try:
            yield
        finally:
            self._thread.compiling = before
            self._count(-1)

    def _count(self, change: int) -> None:
        with self._lock:
            if self._users == 0:
                names = ("is_compiling", "is_exporting")
                self._originals = {name: getattr(torch.compiler, name) for name in names}
            self._users += change
            for name, original in self._originals.items():
                setattr(torch.compiler, name, functools.partial(self._answer, original) if self._users else original)

    def _answer(self, original: Callable[[], bool]) -> bool:
        return getattr(self._thread, "compiling", False) or original()


compiling = _CompilerFlags().set
"""A context manager that sets what torch.compiler.is_compiling and is_exporting tell the calling thread."""
