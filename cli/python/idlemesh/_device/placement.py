"""Moves elements between the client and the mesh, which changes only the speed.

A tensor stays the same Python object, with its gradient, its hooks and its named device, and goes on sharing its memory
with whatever has shared it.
"""

import gc
import weakref
from collections.abc import Callable, Iterable

import torch

from .collector import Collector
from .dispatcher import Dispatcher, can_move
from .memory import is_held_outside, is_shared, lies_within, overlap
from .names import GPU, note_device
from .tensor import (
    DeviceTensor,
    LostTensor,
    StagedTensor,
    WrapperTensor,
    can_swap,
    device_of,
    elements_of,
    replace,
    set_gradient,
    staged,
    with_device,
)

_Views = dict[int, list[torch.Tensor]]
"""The script's tensors whose elements are on the client, by the identity of their storage."""


class Placement:
    """Moves a script's models and tensors to the mesh, and back."""

    def __init__(self, dispatcher: Dispatcher, collector: Collector) -> None:
        self.modules: weakref.WeakValueDictionary[int, torch.nn.Module] = weakref.WeakValueDictionary()
        """The modules whose tensors have been moved, by their identity."""
        self._dispatcher = dispatcher
        self._collector = collector

    def move_module(self, model: torch.nn.Module) -> None:
        """Moves a model's parameters and buffers. A module without parameters, such as a transform, stays."""
        modules = list(model.modules())
        self.modules.update({id(module): module for module in modules})
        parameters = [x for module in modules for x in module._parameters.values() if x is not None]
        if parameters:
            buffers = [x for module in modules for x in module._buffers.values() if x is not None]
            self.move_tensors([*parameters, *buffers])

    def belongs_on_mesh(self, tensor: torch.Tensor) -> bool:
        """Reports whether a tensor is the GPU's, or else whether the script leaves the choice of the device to us."""
        return not self._dispatcher.names_gpu or device_of(tensor) is GPU

    def move_tensors(self, tensors: Iterable[torch.Tensor]) -> None:
        """Moves the tensors that can move, and the other views of their memory, such as those in a state_dict."""
        with self._dispatcher.outside_script():
            unique = {id(x): x for x in tensors}.values()
            movable = [x for x in unique if _is_movable(x) and self.belongs_on_mesh(x)]
            self._collector.has_new_model |= bool(movable)
            views = self._views_of(movable)
            for tensor in movable:
                if not isinstance(tensor, DeviceTensor):
                    self._move(tensor, _aliases_of(tensor, views))
            for tensor in unique:
                if isinstance(tensor, DeviceTensor) and isinstance(tensor, torch.nn.Parameter):
                    tensor._value.buffer.is_parameter = True

    def rename(self, parameters: Iterable[torch.Tensor], device: torch.device) -> None:
        """Puts those parameters on a named device whose old memory nothing else can see, so that it needs no copy.

        The weights of a memory-mapped checkpoint then stay in their file, and those on the mesh stay there.
        """
        self._dispatcher.names_gpu |= device is GPU
        with self._dispatcher.outside_script():
            others = [x for x in parameters if device_of(x) is not device]
            on_host = [x for x in others if device is GPU and _is_movable(x)]
            views = self._views_of(on_host)
            for tensor in on_host:
                if not _aliases_of(tensor, views):
                    replace(tensor, staged(tensor.data))
            for tensor in others:
                if type(tensor) is DeviceTensor and self._dispatcher.is_only_name(tensor):
                    tensor.rebind(with_device(tensor.data, device))

    def promote(self, tensor: torch.Tensor) -> None:
        """Moves a tensor that is about to be overwritten with results of the mesh, so that this needs no wait."""
        with torch._C.DisableTorchFunction():
            if _is_movable(tensor) and not is_shared(elements_of(tensor)):
                with self._dispatcher.outside_script():
                    # A storage that cannot be resized belongs to something else, which must see the change.
                    if elements_of(tensor).untyped_storage().resizable():
                        self._move(tensor, [])

    def _views_of(self, tensors: Iterable[torch.Tensor]) -> _Views:
        """Finds the tensors on the storages of some tensors. That walks all objects, if any storage is shared."""
        views: _Views = {_storage(x): [] for x in tensors if is_shared(elements_of(x))}
        if views:
            self._collector.unfreeze()
            found = [x for x in gc.get_objects() if type(x) in (torch.Tensor, torch.nn.Parameter, StagedTensor)]
            wrapped = {id(x._elements) for x in found if type(x) is StagedTensor}
            for tensor in found:
                if id(tensor) not in wrapped and _has_storage(tensor) and _storage(tensor) in views:
                    views[_storage(tensor)].append(tensor)
        return views

    def _move(self, tensor: torch.Tensor, aliases: list[torch.Tensor]) -> None:
        """Moves one tensor, and with it the views that overlap it."""
        elements = elements_of(tensor)
        if not all(lies_within(elements_of(x), elements) and _is_movable(x) for x in aliases):
            return  # An alias cannot move along, so the tensor stays on the host, which is slow but right.
        start = int(elements.storage_offset())
        moved = self._dispatcher.move(elements.detach(), device_of(tensor))
        for alias in aliases:
            place = alias.shape, alias.stride(), int(alias.storage_offset()) - start
            is_whole = place == (moved.shape, moved.stride(), 0)
            replace(alias, moved.data if is_whole else moved.as_strided(*place).detach())
        replace(tensor, moved)

    def bring_back(self) -> None:
        """Turns every wrapper into an ordinary tensor. Those that share memory still do."""
        if not self._dispatcher.has_tensors:
            return
        self._dispatcher.has_tensors = False
        self.modules.clear()
        self._bring_back(lambda _: True)

    def bring_back_some(self, tensors: Iterable[WrapperTensor]) -> None:
        """Turns some wrappers into ordinary tensors, along with all that share their memory."""
        memories = set(map(_memory_of, tensors))
        if memories:
            self._dispatcher.flush()  # A queued call may have yet to upload the memory that the script now gets.
            self._bring_back(lambda x: _memory_of(x) in memories)

    def _bring_back(self, is_wanted: Callable[[WrapperTensor], bool]) -> None:
        self._collector.unfreeze()
        with self._dispatcher.outside_script():
            found = [x for x in gc.get_objects() if type(x) in (DeviceTensor, StagedTensor)]
            wanted = [x for x in found if is_wanted(x) and (type(x) is StagedTensor or x._value.buffer.id is not None)]
            # A gradient must be an ordinary tensor before its parameter is one.
            wanted.sort(key=lambda x: x.is_leaf and x.grad is not None)
            try:
                self._dispatcher.fetch([x for x in wanted if type(x) is DeviceTensor and not _is_spoiled(x)])
            finally:
                for tensor in wanted:
                    _make_ordinary(tensor)

    def prepare_step(self, optimizer: torch.optim.Optimizer) -> None:
        """Moves the loaded optimizer state of the mesh's parameters there too. Step counts stay on the host."""
        with torch._C.DisableTorchFunction():
            for parameter in (x for group in optimizer.param_groups for x in group["params"]):
                if type(parameter) is not DeviceTensor:
                    continue
                gradient = parameter.grad
                if type(gradient) is torch.Tensor and not gradient.is_sparse:  # Autograd's own zeros are on the CPU.
                    set_gradient(parameter, gradient)
                state = optimizer.state.get(parameter, {})
                for name, x in state.items():
                    is_on_host = type(x) in (torch.Tensor, StagedTensor) and name != "step"
                    if is_on_host and x.shape == parameter.shape and can_move(elements_of(x)):
                        state[name] = self._moved_state(x)

    def drop_spoiled(self, optimizers: Iterable[torch.optim.Optimizer]) -> None:
        """Removes the gradients and the new optimizer state that a failed step has left, which it would not locally."""
        parameters = [x for module in self.modules.values() for x in module.parameters(recurse=False)]
        for optimizer in optimizers:
            parameters += [x for group in optimizer.param_groups for x in group["params"]]
            for parameter, state in list(optimizer.state.items()):
                if any(map(_is_spoiled, state.values())):
                    del optimizer.state[parameter]
        for parameter in parameters:
            if _is_spoiled(parameter.grad):
                parameter.grad = None

    def _moved_state(self, tensor: torch.Tensor) -> torch.Tensor:
        """Moves a tensor of an optimizer's state. One that is mapped from a checkpoint is copied first."""
        elements = elements_of(tensor)
        if not elements.untyped_storage().resizable() and not is_held_outside(elements):
            return self._dispatcher.move(elements.detach().clone(), device_of(tensor))
        self.promote(tensor)
        return tensor


def _is_movable(tensor: torch.Tensor) -> bool:
    """Reports whether a tensor's elements could move to the mesh. NumPy and other processes cannot follow."""
    elements = elements_of(tensor)
    return can_move(elements) and tensor.is_leaf and can_swap(tensor) and not is_held_outside(elements)


def _is_spoiled(x: object) -> bool:
    return type(x) is DeviceTensor and x._value.buffer.failure is not None


def _has_storage(tensor: torch.Tensor) -> bool:
    elements = elements_of(tensor)
    return elements.layout is torch.strided and elements.is_cpu and torch._C._has_storage(elements)


def _storage(tensor: torch.Tensor) -> int:
    return int(elements_of(tensor).untyped_storage()._cdata)


def _memory_of(tensor: WrapperTensor) -> object:
    return tensor._value.buffer if isinstance(tensor, DeviceTensor) else _storage(tensor)


def _aliases_of(tensor: torch.Tensor, views: _Views) -> list[torch.Tensor]:
    others = (x for x in views.get(_storage(tensor), ()) if x is not tensor and not isinstance(x, DeviceTensor))
    return [x for x in others if overlap(elements_of(x), elements_of(tensor))]


def _make_ordinary(tensor: WrapperTensor) -> None:
    if isinstance(tensor, DeviceTensor):
        buffer = tensor._value.buffer
        elements = next((x for x in (buffer.loan, buffer.mirror, buffer.last_known) if x is not None), None)
        if elements is None:
            tensor.__class__ = LostTensor
            return
        host = tensor._value.within(elements)
    else:
        host = tensor._read()
    note_device(host.untyped_storage(), device_of(tensor))
    replace(tensor, host)
