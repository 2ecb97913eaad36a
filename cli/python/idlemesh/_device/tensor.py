"""The classes of the tensors that are on the mesh, or that the script has sent to its GPU.

An ordinary tensor is on the CPU, with its elements on the client. A DeviceTensor is on either named device, with its
elements on the mesh. A StagedTensor is on the GPU, with its elements on the client. Neither class has memory that
PyTorch could read, so each method that would read memory is replaced.
"""

import copy
import re
from multiprocessing.reduction import ForkingPickler
from typing import Any, ClassVar, NoReturn, Protocol, cast

import torch
from torch.multiprocessing.reductions import reduce_tensor

from .._base.errors import Error
from .._base.source import here, library_of
from .._base.tree import Array
from .buffers import Owner, Value
from .memory import note_array
from .names import CPU, CUDA, GPU, is_translating, note_device, noted_device

# A DeviceTensor reports its device with these objects. Their identity shows that zeros(n, device=x.device) is likely to
# meet tensors on the mesh.
_MESH_CPU, _MESH_GPU, _MESH_CUDA = torch.device("cpu"), torch.device("cpu", 0), torch.device("cuda", 0)

SAVED_ON_GPU = "_saved_on_gpu"
"""The attribute that marks a pickled tensor of the GPU. The file names the CPU, so that it opens on any machine."""

_END_OF_ELEMENTS = re.compile(r"tensor\((?:\[.*\]|[^,)]*)", re.DOTALL)
_FIELDS = ("_value", "_owner", "_elements")
_HOOKS = ("_backward_hooks", "_post_accumulate_grad_hooks")
# These libraries compare the storages of all weights, in order to find the tied ones.
_STORAGE_READERS = ("accelerate", "diffusers", "huggingface_hub", "peft", "safetensors", "torch", "transformers")

_make = torch.Tensor._make_wrapper_subclass
_set_data = torch.Tensor.data.__set__  # type: ignore[attr-defined]


class Backend(Protocol):
    def dispatch(self, op: Any, args: Any, kwargs: dict[str, Any]) -> Any:
        """Queues a call of an ATen operator, or runs it. No operand is a StagedTensor."""

    def dispatch_staged(self, op: Any, types: Any, args: Any, kwargs: dict[str, Any]) -> Any:
        """Handles a call that has a StagedTensor, or that creates one."""

    def read(self, tensor: "DeviceTensor") -> torch.Tensor:
        """Waits for a tensor, and returns a view of its elements on the client, which the caller must not change."""

    def lend(self, tensor: "DeviceTensor") -> torch.Tensor:
        """Waits for a tensor, and returns a tensor on the host such that later writes to either reach the other."""

    def move(self, tensor: torch.Tensor, device: torch.device) -> "DeviceTensor":
        """Returns a tensor on the mesh that takes over the memory of one on the host."""

    def borrow(self, tensor: torch.Tensor, device: torch.device) -> "DeviceTensor":
        """Returns a tensor on the mesh such that later writes to it or to a tensor on the host reach the other."""


class _Ended:
    def __getattr__(self, name: str) -> NoReturn:
        raise Error("the tensor was only on the mesh when its run there failed; create the trainer again, and resume")


class WrapperTensor(torch.Tensor):
    """What DeviceTensor and StagedTensor have in common."""

    backend: ClassVar[Backend]

    __torch_function__ = torch._C._disabled_torch_function_impl  # type: ignore[assignment]

    def _read(self) -> torch.Tensor:
        """Returns a new view of the elements on the client, which the caller must not change."""
        raise NotImplementedError

    def _lend(self) -> torch.Tensor:
        """Returns a new tensor on the host such that later writes to it or to this one reach the other."""
        raise NotImplementedError

    def to_host(self) -> torch.Tensor:
        """Waits for the elements, and returns a copy of them."""
        return self._read().clone()

    @property
    def is_cuda(self) -> bool:  # type: ignore[override]
        return device_of(self) is GPU

    @property
    def is_cpu(self) -> bool:  # type: ignore[override]
        return device_of(self) is CPU

    def get_device(self) -> int:
        return 0 if device_of(self) is GPU else -1

    def item(self) -> Any:
        return self._read().item()

    def tolist(self) -> Any:
        return self._read().tolist()

    def numpy(self, *, force: bool = False) -> Array:
        if force and device_of(self) is GPU:
            return self.to_host().numpy(force=True)
        host = self._lend()
        array: Array = self._like(host).numpy(force=force)
        note_array(host, array)
        return array

    def data_ptr(self) -> int:
        """Returns the address on the client, from which libraries such as safetensors then read."""
        return self._read().data_ptr()

    def untyped_storage(self) -> torch.UntypedStorage:
        """Lends the memory, unless the caller is known only to read it, since a loan doubles a model's memory."""
        location = here()
        only_reads = not location or library_of(location[-1][0]) in _STORAGE_READERS
        return (self._read() if only_reads else self._lend()).untyped_storage()

    def as_subclass(self, cls: Any) -> Any:
        if cls is torch.Tensor:
            return self.view_as(self)
        lent = _Lend.apply(self)
        note_device(lent.untyped_storage(), device_of(self))
        return lent.as_subclass(cls)

    def apply_(self, function: Any) -> torch.Tensor:
        return self.copy_(self.to_host().apply_(function))

    def map_(self, other: torch.Tensor, function: Any) -> torch.Tensor:
        return self.copy_(self.to_host().map_(on_host(other), function))

    def _like(self, host: torch.Tensor) -> torch.Tensor:
        """Returns a host tensor with this one's requires_grad, and as a Parameter if this is one."""
        if isinstance(self, torch.nn.Parameter):
            return torch.nn.Parameter(host, self.requires_grad)
        return host.requires_grad_(self.requires_grad)

    def __bool__(self) -> bool:
        return bool(self._read())

    def __float__(self) -> float:
        return float(self._read())

    def __int__(self) -> int:
        return int(self._read())

    def __index__(self) -> int:
        return self._read().__index__()

    def __repr__(self) -> str:  # type: ignore[override]
        if self.grad_fn is None:
            text = repr(self._like(self._read()))
        else:
            text = f"{repr(self._read())[:-1]}, grad_fn=<{type(self.grad_fn).__name__}>)"
        return _END_OF_ELEMENTS.sub(f"\\g<0>, device='{CUDA}'", text, 1) if device_of(self) is GPU else text

    def __format__(self, spec: str) -> str:
        return format(self._read(), spec) if spec or not self.dim() else repr(self)

    def __dlpack__(self, *args: Any, **kwargs: Any) -> Any:
        return self._lend().__dlpack__(*args, **kwargs)

    def __reduce_ex__(self, protocol: Any) -> Any:
        host = self._like(self._read())
        if device_of(self) is GPU:
            vars(host)[SAVED_ON_GPU] = True
        return host.__reduce_ex__(protocol)

    def __copy__(self) -> torch.Tensor:
        return self._with_attributes(self.data)

    def __deepcopy__(self, memo: dict[int, Any]) -> torch.Tensor:
        if not self.is_leaf:
            raise RuntimeError("Only Tensors created explicitly by the user (graph leaves) support deepcopy")
        if isinstance(self, torch.nn.Parameter):
            return self._with_attributes(self._clone())
        duplicate = self._clone_with_aliases(memo)
        if self.grad is not None:
            duplicate.grad = self.grad.detach().clone()
        return self._with_attributes(duplicate)

    def _clone(self) -> torch.Tensor:
        return self.detach().clone()

    def _clone_with_aliases(self, memo: dict[int, Any]) -> torch.Tensor:
        """Returns a copy. Tensors that share memory, such as tied weights in a state_dict, share their copy."""
        raise NotImplementedError

    def _with_attributes(self, duplicate: torch.Tensor) -> torch.Tensor:
        vars(duplicate).update(_attributes_of(self))
        return duplicate.requires_grad_(self.requires_grad)


class DeviceTensor(WrapperTensor):
    """A tensor on the mesh."""

    _value: Value
    _owner: Owner

    @classmethod
    def __torch_dispatch__(  # type: ignore[override]
        cls, op: Any, types: Any, args: Any = (), kwargs: Any = None
    ) -> Any:
        if StagedTensor in types:
            return cls.backend.dispatch_staged(op, types, args, kwargs or {})
        return cls.backend.dispatch(op, args, kwargs or {})

    def rebind(self, other: "DeviceTensor") -> None:
        """Makes this tensor share another's elements, as an assignment to .data does. Its place in autograd stays."""
        with torch._C.DisableTorchFunction():
            _set_data(self, other)
        self._value = other._value
        self._owner = other._owner

    @property
    def data(self) -> torch.Tensor:
        return wrap(self._value, self._owner)

    @data.setter
    def data(self, other: torch.Tensor) -> None:
        if not isinstance(other, DeviceTensor):
            other = self.backend.borrow(elements_of(other), device_of(other))
        self.rebind(other)

    @property
    def device(self) -> torch.device:  # type: ignore[override]
        if self._value.buffer.device is CPU:
            return _MESH_CPU
        return _MESH_CUDA if is_translating() else _MESH_GPU

    def _read(self) -> torch.Tensor:
        return self.backend.read(self)

    def _lend(self) -> torch.Tensor:
        return self.backend.lend(self)

    def _clone(self) -> "DeviceTensor":
        clone = self.detach().clone()
        return clone if isinstance(clone, DeviceTensor) else self.backend.move(elements_of(clone), device_of(self))

    def _clone_with_aliases(self, memo: dict[int, Any]) -> torch.Tensor:
        whole = wrap(self._value.root(), self._owner)
        if id(self._owner) not in memo:
            memo[id(self._owner)] = whole._clone(), self._owner
        clone = memo[id(self._owner)][0]
        is_alike = clone._value.layout == whole._value.layout
        return wrap(self._value.of(clone._value), clone._owner) if is_alike else self._clone()


class LostTensor(DeviceTensor):
    """A tensor that was only on the mesh when its run there failed."""

    backend = cast(Backend, _Ended())


class StagedTensor(WrapperTensor):
    """A tensor on the GPU whose elements are still on the client, such as a batch. A read of it costs no wait."""

    _elements: torch.Tensor

    @classmethod
    def __torch_dispatch__(  # type: ignore[override]
        cls, op: Any, types: Any, args: Any = (), kwargs: Any = None
    ) -> Any:
        return cls.backend.dispatch_staged(op, types, args, kwargs or {})

    def rebind(self, elements: torch.Tensor) -> None:
        """Gives this tensor other elements, or another layout. Its place in autograd stays."""
        with torch._C.DisableTorchFunction():
            _set_data(self, staged(elements))
        self._elements = elements

    @property
    def data(self) -> torch.Tensor:
        return staged(self._read())

    @data.setter
    def data(self, other: torch.Tensor) -> None:
        assign_data(self, other)

    @property
    def device(self) -> torch.device:  # type: ignore[override]
        return CUDA if is_translating() else GPU

    def _read(self) -> torch.Tensor:
        with torch._C.DisableTorchFunction(), torch._C._DisableFuncTorch():
            return self._elements.data

    _lend = _read

    def _clone_with_aliases(self, memo: dict[int, Any]) -> torch.Tensor:
        return staged(copy.deepcopy(self._elements, memo))


class _Lend(torch.autograd.Function):
    """Gives an ordinary tensor that shares a wrapper's memory, and that passes its gradient on."""

    @staticmethod
    def forward(_: Any, tensor: WrapperTensor) -> torch.Tensor:
        return tensor._lend()

    @staticmethod
    def backward(_: Any, *gradients: torch.Tensor) -> torch.Tensor:
        return gradients[0]


def wrap(value: Value, owner: Owner) -> DeviceTensor:
    shape, stride, offset, dtype = value.layout
    tensor: DeviceTensor = _make(DeviceTensor, shape, stride, offset, None, dtype, torch.strided, value.buffer.device)
    tensor._value = value
    tensor._owner = owner
    return tensor


def staged(elements: torch.Tensor) -> StagedTensor:
    """Returns a tensor on the GPU that owns a host tensor, which must not be the script's."""
    with torch._C.DisableTorchFunction():
        layout = elements.shape, elements.stride(), elements.storage_offset(), None, elements.dtype, torch.strided
        tensor: StagedTensor = _make(StagedTensor, *layout, GPU)
        if elements.is_conj():
            torch._C._set_conj(tensor, True)
        if elements.is_neg():
            torch._C._set_neg(tensor, True)
    tensor._elements = elements
    return tensor


def with_device(fresh: Any, device: torch.device) -> Any:
    """Puts a result that nothing else refers to on a named device, without a copy. A sparse one stays on the CPU."""
    kind = type(fresh)
    if kind is torch.Tensor:
        return staged(fresh) if device is GPU and _is_strided(fresh) else fresh
    if kind is StagedTensor:
        return fresh if device is GPU else fresh._elements
    if kind is DeviceTensor and fresh._value.buffer.device is not device:
        fresh._value.buffer.device = device
        return wrap(fresh._value, fresh._owner)
    return fresh


def _is_strided(tensor: torch.Tensor) -> bool:
    with torch._C.DisableTorchFunction():
        is_dense = tensor.layout is torch.strided and not tensor.is_nested and not tensor.is_quantized
        return is_dense and tensor.device.type == "cpu"


def device_of(tensor: torch.Tensor) -> torch.device:
    """Returns a tensor's named device, as CPU or GPU."""
    if isinstance(tensor, DeviceTensor):
        return tensor._value.buffer.device
    if isinstance(tensor, StagedTensor):
        return GPU
    with torch._C.DisableTorchFunction():
        has_memory = _is_strided(tensor) and torch._C._has_storage(tensor)
        return has_memory and noted_device(tensor.untyped_storage()) or CPU


def is_on_mesh(device: Any) -> bool:
    """Reports whether an argument is the device that a DeviceTensor has reported."""
    return device is _MESH_CPU or device is _MESH_GPU or device is _MESH_CUDA


def elements_of(tensor: torch.Tensor) -> torch.Tensor:
    """Returns the ordinary tensor that has the memory of a tensor whose elements are on the client."""
    return tensor._elements if isinstance(tensor, StagedTensor) else tensor


def on_host(x: Any) -> Any:
    """Returns a copy on the host of a wrapper, and anything else as it is."""
    return x.to_host() if isinstance(x, WrapperTensor) else x


def assign_data(tensor: torch.Tensor, data: torch.Tensor) -> None:
    """Runs tensor.data = data for a tensor whose elements are on the client. The two share memory afterwards."""
    with torch._C.DisableTorchFunction():
        is_staged = isinstance(tensor, StagedTensor)
        if not is_staged and not isinstance(data, WrapperTensor):
            _set_data(tensor, data)
            return
        # A graph of autograd would keep the old tensor, and is valid only as long as the device stays.
        is_free = can_swap(tensor) or device_of(tensor) is not device_of(data)
        is_replaceable = is_free and tensor.is_leaf and type(tensor) in (torch.Tensor, torch.nn.Parameter, StagedTensor)
        if is_replaceable and (isinstance(data, DeviceTensor) or is_staged != isinstance(data, StagedTensor)):
            replace(tensor, data.data)
            return
        host = data._lend() if isinstance(data, WrapperTensor) else data.data
        if isinstance(tensor, StagedTensor):
            tensor.rebind(host)
        else:  # A subclass, such as a lazy module's parameter, must keep its class.
            note_device(host.untyped_storage(), device_of(data))
            _set_data(tensor, host)


def can_swap(tensor: torch.Tensor) -> bool:
    """Reports whether only Python refers to a tensor, and not also a view or a graph of autograd."""
    return bool(tensor._use_count() == 1) and not tensor.is_inference()


def replace(tensor: torch.Tensor, new: torch.Tensor) -> None:
    """Gives a Python object a new tensor's class and elements. It keeps its attributes, its gradient and its hooks."""
    attributes = _attributes_of(tensor)
    attributes.pop("_is_param", None)
    is_parameter = isinstance(tensor, torch.nn.Parameter)
    if isinstance(new, WrapperTensor):
        attributes |= {name: x for name, x in vars(new).items() if name in _FIELDS}
        if is_parameter:
            attributes["_is_param"] = True  # PyTorch's isinstance then takes the tensor for a parameter.
    elif is_parameter:
        new = torch.nn.Parameter(new, False)
    gradient = tensor.grad if tensor.is_leaf else None
    hooks = {name: getattr(tensor, name) for name in _HOOKS}
    new.requires_grad_(tensor.requires_grad and tensor.is_leaf)
    tensor.__class__, new.__class__ = new.__class__, tensor.__class__
    tensor.__dict__, new.__dict__ = attributes, tensor.__dict__
    torch._C._swap_tensor_impl(tensor, new)
    if gradient is not None:
        set_gradient(tensor, gradient.to(tensor.dtype))
    for name, registered in hooks.items():
        if registered and tensor.requires_grad:
            setattr(tensor, name, registered)


def set_gradient(tensor: torch.Tensor, gradient: torch.Tensor) -> None:
    """Runs tensor.grad = gradient, with a copy of the gradient if PyTorch would reject its device."""
    with torch._C.DisableTorchFunction():
        device, own = (device_of(x) if isinstance(x, WrapperTensor) else CPU for x in (tensor, gradient))
        if own is device:
            tensor.grad = gradient
        elif _is_strided(gradient):
            tensor.grad = with_device(gradient.detach().clone(), device)
        else:  # A sparse tensor cannot be on the GPU, so its parameter poses as a tensor of the CPU meanwhile.
            original = tensor.data
            _set_data(tensor, _make(type(tensor), tensor.shape, dtype=tensor.dtype))
            try:
                tensor.grad = gradient
            finally:
                _set_data(tensor, original)


def _attributes_of(tensor: torch.Tensor) -> dict[str, Any]:
    """Returns the attributes that PyTorch or the script has put on a tensor."""
    return {name: x for name, x in vars(tensor).items() if name not in _FIELDS}


def _share_with_process(tensor: WrapperTensor) -> Any:
    """Pickles a tensor for multiprocessing, which shares its memory with the receiver on either device."""
    return _received, (*reduce_tensor(tensor._like(tensor._lend())), device_of(tensor) is GPU)


def _received(rebuild: Any, arguments: Any, is_on_gpu: bool) -> torch.Tensor:
    tensor: torch.Tensor = rebuild(*arguments)
    if is_on_gpu and hasattr(WrapperTensor, "backend"):
        assign_data(tensor, staged(tensor.data))
    return tensor


ForkingPickler.register(DeviceTensor, _share_with_process)
ForkingPickler.register(StagedTensor, _share_with_process)
