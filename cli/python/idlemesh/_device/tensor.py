"""The class of the tensors that live on the mesh.

They name the CPU as their device, so that a script can mix them with its own tensors, and so that no library loads a
driver. They have no memory on the client, so each method that would read memory first waits for the elements.
"""

from typing import Any, ClassVar, NoReturn, Protocol, cast

import torch

from .._base.errors import Error
from .._base.tree import Array
from .buffers import Owner, Value

CPU = torch.device("cpu")
"""The device of every DeviceTensor. Its identity tells x.to(y.device) from a request for a copy on the host."""

_make = torch.Tensor._make_wrapper_subclass
_set_data = torch.Tensor.data.__set__  # type: ignore[attr-defined]


class Backend(Protocol):
    def dispatch(self, op: Any, args: Any, kwargs: dict[str, Any]) -> Any:
        """Queues a call of an ATen operator, or runs it."""

    def read(self, tensor: "DeviceTensor") -> torch.Tensor:
        """Waits for a tensor, and returns a view of its buffer's mirror, which the caller must not change."""

    def lend(self, tensor: "DeviceTensor") -> torch.Tensor:
        """Waits for a tensor, and returns a tensor on the host such that later writes to either reach the other."""

    def move(self, tensor: torch.Tensor) -> "DeviceTensor":
        """Returns a tensor on the device that takes over the memory of one on the host."""


class _Ended:
    def __getattr__(self, name: str) -> NoReturn:
        raise Error("the tensor was only on the mesh when its run there failed; create the trainer again, and resume")


class DeviceTensor(torch.Tensor):
    """A tensor on the mesh."""

    backend: ClassVar[Backend]
    _value: Value
    _owner: Owner

    __torch_function__ = torch._C._disabled_torch_function_impl  # type: ignore[assignment]

    @classmethod
    def __torch_dispatch__(  # type: ignore[override]
        cls, op: Any, types: Any, args: Any = (), kwargs: Any = None
    ) -> Any:
        return cls.backend.dispatch(op, args, kwargs or {})

    def rebind(self, other: "DeviceTensor") -> None:
        """Makes this tensor share another's elements, as an assignment to .data does. Its place in autograd stays."""
        with torch._C.DisableTorchFunction():
            _set_data(self, other)
        self._value = other._value
        self._owner = other._owner

    def to_host(self) -> torch.Tensor:
        """Waits for the elements, and returns a copy of them."""
        return self.backend.read(self).clone()

    @property
    def data(self) -> torch.Tensor:
        return wrap(self._value, self._owner)

    @data.setter
    def data(self, other: torch.Tensor) -> None:
        self.rebind(other if isinstance(other, DeviceTensor) else self.backend.move(other.detach().clone()))

    @property
    def device(self) -> torch.device:  # type: ignore[override]
        return CPU

    def item(self) -> Any:
        return self.backend.read(self).item()

    def tolist(self) -> Any:
        return self.backend.read(self).tolist()

    def numpy(self, *, force: bool = False) -> Array:
        array: Array = self._like(self.backend.lend(self)).numpy(force=force)
        return array

    def data_ptr(self) -> int:
        """Returns the address in the mirror, from which libraries such as safetensors then read."""
        return self.backend.read(self).data_ptr()

    def untyped_storage(self) -> torch.UntypedStorage:
        return self.backend.read(self).untyped_storage()

    def as_subclass(self, cls: Any) -> Any:
        return self.view_as(self) if cls is torch.Tensor else self.cpu().as_subclass(cls)

    def apply_(self, function: Any) -> torch.Tensor:
        return self.copy_(self.to_host().apply_(function))

    def map_(self, other: torch.Tensor, function: Any) -> torch.Tensor:
        return self.copy_(self.to_host().map_(other.to_host() if isinstance(other, DeviceTensor) else other, function))

    def _like(self, host: torch.Tensor) -> torch.Tensor:
        """Returns a host tensor with this one's requires_grad, and as a Parameter if this is one."""
        if isinstance(self, torch.nn.Parameter):
            return torch.nn.Parameter(host, self.requires_grad)
        return host.requires_grad_(self.requires_grad)

    def __bool__(self) -> bool:
        return bool(self.backend.read(self))

    def __float__(self) -> float:
        return float(self.backend.read(self))

    def __int__(self) -> int:
        return int(self.backend.read(self))

    def __index__(self) -> int:
        return self.backend.read(self).__index__()

    def __repr__(self) -> str:  # type: ignore[override]
        if self.grad_fn is None:
            return repr(self._like(self.backend.read(self)))
        return f"{repr(self.backend.read(self))[:-1]}, grad_fn=<{type(self.grad_fn).__name__}>)"

    def __format__(self, spec: str) -> str:
        return format(self.backend.read(self), spec) if spec or not self.dim() else repr(self)

    def __dlpack__(self, *args: Any, **kwargs: Any) -> Any:
        return self.backend.lend(self).__dlpack__(*args, **kwargs)

    def __reduce_ex__(self, protocol: Any) -> Any:
        return self._like(self.backend.read(self)).__reduce_ex__(protocol)

    def __copy__(self) -> torch.Tensor:
        return self._with_attributes(self.data)

    def __deepcopy__(self, memo: dict[int, Any]) -> torch.Tensor:
        if not self.is_leaf:
            raise RuntimeError("Only Tensors created explicitly by the user (graph leaves) support deepcopy")
        if isinstance(self, torch.nn.Parameter):
            return self._with_attributes(self._clone())
        # Tensors that share a buffer, such as tied weights in a state_dict, share its copy.
        whole = wrap(self._value.root(), self._owner)
        if id(self._owner) not in memo:
            memo[id(self._owner)] = whole._clone(), self._owner
        clone = memo[id(self._owner)][0]
        is_alike = clone._value.layout == whole._value.layout
        copy = wrap(self._value.of(clone._value), clone._owner) if is_alike else self._clone()
        if self.grad is not None:
            copy.grad = self.grad.detach().clone()
        return self._with_attributes(copy)

    def _clone(self) -> "DeviceTensor":
        copy = self.detach().clone()
        return copy if isinstance(copy, DeviceTensor) else self.backend.move(copy)

    def _with_attributes(self, copy: torch.Tensor) -> torch.Tensor:
        vars(copy).update(attributes_of(self))
        return copy.requires_grad_(self.requires_grad)


class LostTensor(DeviceTensor):
    """A tensor that was only on the mesh when its run there failed."""

    backend = cast(Backend, _Ended())


def attributes_of(tensor: torch.Tensor) -> dict[str, Any]:
    """Returns the attributes that PyTorch or the script has put on a tensor."""
    return {name: x for name, x in vars(tensor).items() if name not in ("_value", "_owner")}


def wrap(value: Value, owner: Owner) -> DeviceTensor:
    shape, stride, offset, dtype = value.layout
    tensor: DeviceTensor = _make(DeviceTensor, shape, stride, offset, None, dtype)
    tensor._value = value
    tensor._owner = owner
    return tensor
