"""Handles the functions that name a device. It translates the name, and leaves it to PyTorch whether they copy."""

from collections.abc import Callable, Sequence
from typing import Any

import torch
from torch import Tensor

from .._ops.aten import tensors_in
from . import hosts
from .arrays import noting_source
from .dispatcher import Dispatcher
from .names import CPU, CUDA, GPU, is_device, named
from .staging import Creating
from .tensor import DeviceTensor, WrapperTensor, assign_data, device_of, set_gradient, with_device

_Handler = Callable[[Any, Sequence[Any], dict[str, Any]], Any]

_RECURRENT = (torch.gru, torch.rnn_relu, torch.rnn_tanh)


class Moves:
    """The handlers of a session's TorchFunctionMode that concern the named devices."""

    def __init__(self, dispatcher: Dispatcher) -> None:
        self._dispatcher = dispatcher
        self.handlers: dict[Any, _Handler] = {
            Tensor.to: self._to,
            Tensor.cpu: lambda _, args, kwargs: self.move(args[0], CPU, **kwargs),
            Tensor.cuda: self._cuda,
            Tensor.type: self._type,
            Tensor.type_as: self._type_as,
            Tensor.new: self._new,
            Tensor.new_tensor: self._new,
            Tensor.data.__set__: lambda _, args, __: assign_data(*args),  # type: ignore[attr-defined]
            Tensor.grad.__set__: _set_gradient,  # type: ignore[union-attr]
            Tensor.device.__get__: _answering(CUDA),
            Tensor.is_cuda.__get__: _answering(True),  # type: ignore[attr-defined]
            Tensor.is_cpu.__get__: _answering(False),  # type: ignore[attr-defined]
            Tensor.get_device: _answering(0),
            torch.device: lambda func, args, kwargs: func(*args, **kwargs),
            **dict.fromkeys(_RECURRENT, self._recurrent),
        }

    def call(self, func: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        """Calls a function that may have the keywords device and pin_memory."""
        if kwargs.get("pin_memory"):
            kwargs = {**kwargs, "pin_memory": False}
        if kwargs.get("device") is None:
            return func(*args, **kwargs)
        device = named(kwargs["device"])
        return self._creating(device, func, *args, **{**kwargs, "device": device})

    def move(self, tensor: Tensor, device: Any, /, *args: Any, **kwargs: Any) -> Tensor:
        """Runs tensor.to for a named device."""
        if not isinstance(tensor, WrapperTensor):
            if device_of(tensor) is GPU:  # An exporter has made it an ordinary tensor, or it is of a subclass.
                return tensor.to(CPU, *args, **kwargs) if device is GPU else tensor.to(device, *args, **kwargs).clone()
            moved: Tensor = self._creating(device, tensor.to, device, *args, **kwargs)
            return moved
        moved = tensor.to(device, *args, **kwargs)
        if type(tensor) is DeviceTensor and type(moved) is Tensor and moved.grad_fn is not None:
            moved.grad_fn.register_hook(self._upload_gradient)
        return moved

    def _creating(self, target: Any, func: Any, /, *args: Any, **kwargs: Any) -> Any:
        """Calls a function that may create a tensor on a named device. Tracers and exporters get ordinary ones."""
        if target is not GPU or not self._dispatcher.step.model_depth and hosts.is_tracing():
            return func(*args, **kwargs)
        with Creating():  # type: ignore[no-untyped-call]
            return func(*args, **kwargs)

    def _upload_gradient(self, gradients: Sequence[Any], _: Any) -> tuple[Tensor] | None:
        """Puts the gradient of a download on the mesh, where it will be needed."""
        (gradient,) = gradients
        with torch._C.DisableTorchFunction():
            if type(gradient) is not Tensor or gradient.requires_grad or not torch._C._has_storage(gradient):
                return None
            return (self._dispatcher.place(gradient, GPU),)

    def _to(self, func: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        tensor, *rest = args
        options = dict(kwargs)
        if rest and isinstance(rest[0], Tensor):
            other = rest.pop(0)
            rest = [_device_like(other), other.dtype, *rest]
        if rest and is_device(rest[0]):
            return self.move(tensor, named(rest[0]), *rest[1:], **options)
        if not rest and options.get("device") is not None:
            return self.move(tensor, named(options.pop("device")), **options)
        return func(*args, **kwargs)

    def _cuda(self, func: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        named(args[1] if len(args) > 1 else kwargs.get("device"))  # This refuses a second GPU.
        return self.move(args[0], GPU, memory_format=kwargs.get("memory_format", torch.preserve_format))

    def _type_as(self, func: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        tensor, other = (*args, *kwargs.values())
        if isinstance(tensor, WrapperTensor) or isinstance(other, WrapperTensor):
            return self.move(tensor, _device_like(other), other.dtype)
        return func(tensor, other)

    def _type(self, func: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        """Handles Tensor.type, in which a name such as torch.cuda.FloatTensor stands for a type and a device."""
        tensor = args[0]
        kind = args[1] if len(args) > 1 else kwargs.get("dtype")
        if kind is None:
            name = func(tensor)
            return name.replace("torch.", "torch.cuda.") if device_of(tensor) is GPU else name
        if isinstance(kind, torch.dtype):
            return func(*args, **kwargs)
        name = kind if isinstance(kind, str) else f"{kind.__module__}.{kind.__name__}"
        is_cuda = ".cuda." in name
        dtype = getattr(getattr(torch, name.rpartition(".")[2], None), "dtype", None)
        if not isinstance(dtype, torch.dtype) or ".sparse." in name:
            return func(*args, **kwargs)
        return self.move(tensor, GPU if is_cuda else CPU, dtype)

    def _new(self, func: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        """Handles the methods that make a tensor like another without PyTorch's dispatcher."""
        if kwargs.get("device") is not None or not isinstance(args[0], WrapperTensor):
            return noting_source(self.call(func, args, kwargs), *args[1:])
        result = noting_source(func(*args, **kwargs), *args[1:])
        if type(result) is not Tensor or device_of(args[0]) is CPU:
            return result
        return with_device(result.data, GPU).requires_grad_(result.requires_grad)

    def _recurrent(self, func: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        """Lets a recurrent layer on the GPU take an input from the CPU, as every other layer does."""
        if any(isinstance(x, WrapperTensor) and device_of(x) is GPU for x in tensors_in(args)):
            args = [self.move(x, GPU) if isinstance(x, Tensor) and x.is_floating_point() else x for x in args]
        return func(*args, **kwargs)


def _device_like(tensor: Tensor) -> torch.device:
    return tensor.device if tensor.is_meta else device_of(tensor)


def _set_gradient(func: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> None:
    tensor, gradient = args
    if gradient is not None and (isinstance(tensor, WrapperTensor) or isinstance(gradient, WrapperTensor)):
        set_gradient(tensor, gradient)
    else:
        func(tensor, gradient)


def _answering(answer: Any) -> _Handler:
    """Returns a handler that reports the GPU for an ordinary tensor that is there. A tracer keeps all on the CPU."""

    def handler(func: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        return func(*args) if device_of(args[0]) is CPU or hosts.is_tracing() else answer

    return handler
