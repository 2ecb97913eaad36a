"""Moves tensors between the host and the device. Each stays the same Python object, with its gradient and its hooks."""

import gc
import weakref
from collections.abc import Collection, Iterable

import torch

from .._base.tree import Array
from .buffers import Buffer
from .collector import Collector
from .dispatcher import Dispatcher, can_move
from .memory import is_shared, lies_within, overlap
from .tensor import DeviceTensor, LostTensor, attributes_of

_HOOKS = ("_backward_hooks", "_post_accumulate_grad_hooks")


class Placement:
    """Moves a script's models and tensors to the device, and back."""

    def __init__(self, dispatcher: Dispatcher, collector: Collector) -> None:
        self.modules: weakref.WeakValueDictionary[int, torch.nn.Module] = weakref.WeakValueDictionary()
        """The modules whose tensors have been moved, by their identity."""
        self._dispatcher = dispatcher
        self._collector = collector
        self._arrays: weakref.WeakValueDictionary[tuple[int, int], Array] = weakref.WeakValueDictionary()

    def note_array(self, tensor: torch.Tensor, array: Array) -> None:
        """Keeps a host tensor's storage on the host for as long as a NumPy array shares it."""
        self._arrays[tensor.untyped_storage()._cdata, id(array)] = array

    def move_module(self, model: torch.nn.Module, keeps_aliases: bool) -> None:
        """Moves a model's parameters and buffers. A module without parameters, such as a transform, stays."""
        modules = list(model.modules())
        self.modules.update({id(module): module for module in modules})
        parameters = [x for module in modules for x in module._parameters.values() if x is not None]
        if parameters:
            buffers = [x for module in modules for x in module._buffers.values() if x is not None]
            self.move_tensors([*parameters, *buffers], keeps_aliases)

    def move_tensors(self, tensors: Iterable[torch.Tensor], keeps_aliases: bool) -> None:
        """Moves the tensors that can move to the device.

        With keeps_aliases, other views of their memory move along, such as those in an earlier state_dict. Otherwise
        those views keep the old elements, as they do when a model moves to a GPU.
        """
        with self._dispatcher.outside_script():
            unique = {id(x): x for x in tensors}.values()
            movable = [x for x in unique if can_move(x) and x.is_leaf and _can_swap(x)]
            if keeps_aliases:  # NumPy and other processes cannot follow a tensor to the device.
                lent = {storage for storage, _ in self._arrays}
                movable = [x for x in movable if x.untyped_storage()._cdata not in lent and not x.is_shared()]
            self._collector.has_new_model |= bool(movable)
            shared = {x.untyped_storage()._cdata for x in movable if is_shared(x)}
            views = []
            if shared and keeps_aliases:
                self._collector.unfreeze()
                views = _views_of(shared)
            for tensor in movable:
                if not isinstance(tensor, DeviceTensor):
                    self._move(tensor, views if keeps_aliases else None, tensor.untyped_storage()._cdata in shared)
            for tensor in unique:
                if isinstance(tensor, DeviceTensor) and isinstance(tensor, torch.nn.Parameter):
                    tensor._value.buffer.is_parameter = True

    def promote(self, tensor: torch.Tensor) -> None:
        """Moves a host tensor that is about to be overwritten with the device's results, so that this needs no wait."""
        with torch._C.DisableTorchFunction():
            if can_move(tensor) and tensor.is_leaf and _can_swap(tensor) and not is_shared(tensor):
                with self._dispatcher.outside_script():
                    # A storage that cannot be resized may belong to a NumPy array, which must see the change.
                    if tensor.untyped_storage().resizable():
                        _replace(tensor, self._dispatcher.move(tensor.detach()))

    def assign(self, tensor: torch.Tensor, data: DeviceTensor) -> None:
        """Runs tensor.data = data for a host tensor."""
        with self._dispatcher.outside_script():
            if can_move(tensor) and tensor.is_leaf and _can_swap(tensor):
                _replace(tensor, data.data)
            else:
                tensor.data = data.to_host()

    def _move(self, tensor: torch.Tensor, views: list[torch.Tensor] | None, shares_storage: bool) -> None:
        """Moves one tensor, and with it those of the views that overlap it."""
        others = (x for x in views or () if x is not tensor and not isinstance(x, DeviceTensor))
        aliases = [x for x in others if overlap(x, tensor)]
        if not all(lies_within(x, tensor) and x.is_leaf and _can_swap(x) for x in aliases):
            return  # An alias cannot move along, so the tensor stays on the host, which is slow but right.
        start = int(tensor.storage_offset())
        # Another tensor that shares the storage must keep the old elements, so this one is copied. A memory-mapped
        # checkpoint is exempt: its tensors share one storage but no elements, and copies of them would be large.
        is_copied = shares_storage and views is None and tensor.untyped_storage().nbytes() == tensor.nbytes
        moved = self._dispatcher.move(tensor.detach().clone() if is_copied else tensor.detach())
        for alias in aliases:
            place = alias.shape, alias.stride(), int(alias.storage_offset()) - start
            is_whole = place == (moved.shape, moved.stride(), 0)
            _replace(alias, moved.data if is_whole else moved.as_strided(*place).detach())
        _replace(tensor, moved)

    def bring_back(self) -> None:
        """Turns every tensor on the mesh into an ordinary one. Those that share memory still do."""
        if not self._dispatcher.has_tensors:
            return
        self._dispatcher.has_tensors = False
        self.modules.clear()
        self._bring_back(None)

    def bring_back_some(self, tensors: Iterable[DeviceTensor]) -> None:
        """Turns some tensors on the mesh into ordinary ones, along with all that share their buffers."""
        buffers = {tensor._value.buffer for tensor in tensors}
        if buffers:
            self._dispatcher.flush()  # A queued call may have yet to upload the memory that the script now gets.
            self._bring_back(buffers)

    def _bring_back(self, buffers: Collection[Buffer] | None) -> None:
        self._collector.unfreeze()
        with self._dispatcher.outside_script():
            tensors = [x for x in gc.get_objects() if type(x) is DeviceTensor and x._value.buffer.id is not None]
            tensors = [x for x in tensors if buffers is None or x._value.buffer in buffers]
            try:
                self._dispatcher.fetch(tensors)
            finally:
                for tensor in tensors:
                    _make_ordinary(tensor)

    def move_state(self, optimizer: torch.optim.Optimizer) -> None:
        """Moves the loaded optimizer state of the device's parameters there too. Step counts stay on the host."""
        for parameter, state in optimizer.state.items():
            for name, x in state.items():
                is_on_host = type(x) is torch.Tensor and type(parameter) is DeviceTensor and name != "step"
                if is_on_host and x.shape == parameter.shape and can_move(x):
                    state[name] = self._moved_state(x)

    def _moved_state(self, tensor: torch.Tensor) -> torch.Tensor:
        """Moves a tensor of an optimizer's state. One that is mapped from a checkpoint is copied first."""
        if not tensor.untyped_storage().resizable():
            return self._dispatcher.move(tensor.detach().clone())
        self.promote(tensor)
        return tensor


def _make_ordinary(tensor: DeviceTensor) -> None:
    buffer = tensor._value.buffer
    elements = next((x for x in (buffer.loan, buffer.mirror, buffer.last_known) if x is not None), None)
    if elements is None:
        tensor.__class__ = LostTensor
        return
    host = tensor._value.within(elements)
    _replace(tensor, torch.nn.Parameter(host, False) if isinstance(tensor, torch.nn.Parameter) else host)


def _can_swap(tensor: torch.Tensor) -> bool:
    """Reports whether only Python refers to a tensor, and not also a view or a graph of autograd."""
    return bool(tensor._use_count() == 1) and not tensor.is_inference()


def _views_of(storages: set[int]) -> list[torch.Tensor]:
    tensors = (x for x in gc.get_objects() if type(x) in (torch.Tensor, torch.nn.Parameter) and can_move(x))
    return [x for x in tensors if x.untyped_storage()._cdata in storages]


def _replace(tensor: torch.Tensor, new: torch.Tensor) -> None:
    """Gives a Python object another tensor's class and elements."""
    attributes = attributes_of(tensor)
    attributes.pop("_is_param", None)
    if isinstance(new, DeviceTensor):
        attributes |= {"_value": new._value, "_owner": new._owner}
        if isinstance(tensor, torch.nn.Parameter):
            attributes["_is_param"] = True  # PyTorch's isinstance then takes the tensor for a parameter.
    gradient = tensor.grad if tensor.is_leaf else None
    hooks = {name: getattr(tensor, name) for name in _HOOKS}
    new.requires_grad_(tensor.requires_grad and tensor.is_leaf)
    tensor.__class__, new.__class__ = new.__class__, tensor.__class__
    tensor.__dict__, new.__dict__ = attributes, tensor.__dict__
    torch._C._swap_tensor_impl(tensor, new)
    if gradient is not None:
        tensor.grad = gradient
    for name, registered in hooks.items():
        if registered and tensor.requires_grad:
            setattr(tensor, name, registered)
