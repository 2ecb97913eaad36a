"""Connects PyTorch to the device for as long as a script or a trainer runs."""

import functools
import itertools
import sys
import threading
import weakref
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import torch
import torch.utils._device
from torch.optim.optimizer import register_optimizer_step_post_hook, register_optimizer_step_pre_hook

from .._base.errors import Error
from .._base.patching import wrap
from .._capture.autocast import AUTOCAST_MODULES, asking_for_half, following_autocast
from .._capture.state import before_tracing
from .._client.jobs import Quote
from .._format.precision import Precision
from .._ops.encoder import PADDING
from .._remote.link import Link
from .._remote.recovery import RecoveringLink, RepairingLink
from . import arrays, comparison, hosts, loading
from .buffers import Entry
from .collector import Collector
from .dispatcher import Dispatcher
from .draws import Draws
from .executor import Executor
from .functions import Functions
from .generators import seed_gpu_from_cpu
from .graphs import Graphs
from .names import CPU, GPU, is_translating, named
from .operators import Operators
from .outbox import Outbox
from .placement import Placement
from .repetitions import Repeater
from .statistics import Statistics
from .step_counts import StepCounts
from .tensor import DeviceTensor, WrapperTensor, device_of
from .weights import write_weights


class Session:
    """The time during which a process's models are on the mesh. Only one can be open."""

    def __init__(
        self, link: Link, precision: Precision = "float32", compare: bool = True, dry_run: bool = False
    ) -> None:
        self.precision: Precision = precision
        """The precision of the job. It may change until the first work is sent."""
        self.statistics = Statistics()
        self.before_training: Callable[[], None] = lambda: None
        """A function that is called when the process creates an optimizer, unless it is a loader's worker."""
        self._compares = compare
        self._is_dry_run = dry_run
        self._optimizers: weakref.WeakSet[torch.optim.Optimizer] = weakref.WeakSet()
        self._step_counts = StepCounts()
        self._connect(link)
        self._collector = Collector()
        self._dispatcher = Dispatcher(self._executor, self.statistics, self._collector)
        self._placement = Placement(self._dispatcher, self._collector)
        self._undo = ExitStack()
        Operators(self._dispatcher)
        Draws(self._dispatcher)

    def _connect(self, link: Link) -> None:
        self._link = link
        graphs = Graphs(comparison.compare if self._compares else lambda *_: None)
        self._outbox = Outbox(link, self._write_weights, self._is_dry_run)
        self._executor = Executor(self._outbox, graphs, self.statistics, recovers=isinstance(link, RecoveringLink))
        self._executor.after_failure = self._after_failure
        if isinstance(link, RepairingLink):
            link.repair = self._executor.repair

    def _after_failure(self, left_out: set[Entry]) -> None:
        with self._dispatcher.outside_script():
            self._step_counts.take_back(left_out)
        self._placement.drop_spoiled(self._optimizers)

    def take_over(self, link: Link) -> None:
        """Gives a child process a device of its own."""
        self._inherited = self._link, self._outbox  # Their finalizers would remove the parent's temporary files.
        self.statistics.reset()
        self._connect(link)
        self._dispatcher.take_over(self._executor)
        self._placement.modules.clear()

    @property
    def has_mesh(self) -> bool:
        return self._dispatcher.has_mesh

    def finish(self) -> None:
        """Waits for the queue, and raises its error. The session stays open."""
        self._dispatcher.step.model_depth = 0  # An interrupt may have skipped the end of a call.
        self._dispatcher.finish()

    def synchronize(self) -> None:
        """Waits until the device has run the queue, as torch.cuda.synchronize does. A dry run goes on to its quote."""
        if self.has_mesh and not self._is_dry_run:
            self._dispatcher.finish()

    def allocated_bytes(self) -> int:
        """Returns the memory that the script's present tensors take on the mesh, once the queue has run."""
        with self._dispatcher.outside_script():
            modules = list(self._placement.modules.values())
            weights = (x for module in modules for x in (*module._parameters.values(), *module._buffers.values()))
            return self._executor.live_bytes(x._value.buffer for x in weights if isinstance(x, DeviceTensor))

    @property
    def on_quote(self) -> Callable[[Quote], None] | None:
        """A function that gets the quote of the first optimizer step, or of the first work if that is an evaluation."""
        return self._outbox.on_quote

    @on_quote.setter
    def on_quote(self, function: Callable[[Quote], None] | None) -> None:
        self._outbox.on_quote = function

    def open(self, is_child: bool = False) -> None:
        """Installs the modes, hooks and patches that send the script's models to the device. close removes them."""
        if is_child:
            self._dispatcher.process = None
        WrapperTensor.backend = self._dispatcher
        seed_gpu_from_cpu()
        self._undo.callback(self._collector.close)
        functions = Functions(self._dispatcher, self._placement)
        self._undo.enter_context(functions)
        self._undo.callback(functions.close)
        patch = functools.partial(wrap, undo=self._undo)
        patch(threading.Thread, "_bootstrap_inner", functions.run_within)
        patch(torch._C._autograd, "_push_saved_tensors_default_hooks", functools.partial(_with_hooks_within, functions))
        patch(torch.utils.data.DataLoader, "__iter__", self._iterate)
        for module, name in hosts.exporters():
            patch(module, name, self._export)
        self._undo.callback(register_optimizer_step_pre_hook(self._before_step).remove)
        self._undo.callback(register_optimizer_step_post_hook(self._after_step).remove)
        before_tracing.append(self._placement.bring_back)
        self._undo.callback(before_tracing.remove, self._placement.bring_back)
        patch(torch.nn.Module, "_call_impl", self._call_module)
        patch(torch.nn.Module, "to", self._move_module)
        patch(torch.nn.Module, "cuda", self._move_module_to_gpu)
        patch(torch.nn.Module, "cpu", functools.partial(self._move_module_to, CPU))
        patch(torch.nn.Module, "share_memory", self._share_module)
        patch(torch.backends.cudnn, "is_acceptable", lambda *_: False)  # A recurrent layer would hand it its weights.
        arrays.note_sources(self._undo)
        patch(torch.utils._device.DeviceContext, "__torch_function__", functools.partial(_with_default, functions))
        loading.keep_devices(self._undo)
        patch(torch.optim.Optimizer, "add_param_group", self._add_parameters)
        self._undo.enter_context(following_autocast())
        self._undo.enter_context(PADDING.applied())
        patch(torch.inference_mode, "__enter__", _enter_without_gradients)
        patch(torch.inference_mode, "__exit__", lambda _, mode, *error: mode._plain.__exit__(*error))
        for name, form in itertools.product(("adam", "adamw"), ("_single_tensor_", "_multi_tensor_")):
            module = sys.modules["torch.optim." + name]
            if hasattr(module, form + name):  # Newer versions implement both optimizers in one module.
                patch(module, form + name, functools.partial(_prefer_fused, getattr(module, "_fused_" + name)))

    def close(self, has_succeeded: bool, keeps_tensors: bool) -> None:
        """Waits for the queue, and raises its error. With keeps_tensors, the script gets ordinary tensors back."""
        has_finished = False
        try:
            if has_succeeded:
                with self._dispatcher.outside_script():
                    self._executor.finish()
                if keeps_tensors:
                    self._placement.bring_back()
                has_finished = True
        finally:
            with ExitStack() as ending:
                ending.callback(self._executor.close)
                ending.callback(self._link.close, has_finished)
                ending.callback(self._undo.close)
                if keeps_tensors and not has_finished:
                    self._executor.abandon()
                    with suppress(Error):  # The script's own error is the one to report.
                        self._placement.bring_back()

    @property
    def is_refused(self) -> bool:
        """Whether the device has refused an operation, as it would again if the run were continued."""
        return self._executor.is_refused

    def repeater_for(self, model: torch.nn.Module) -> Repeater | None:
        """Begins a call of a model whose steps will be repeated. It returns None if the model stays on the host."""
        if id(model) not in self._placement.modules:
            self._moved(model)
        if not self._may_move() or not all(isinstance(x, DeviceTensor) for x in model.parameters()):
            return None
        if not self._dispatcher.step.model_depth:
            self._dispatcher.begin_model_call()
        return Repeater(self._dispatcher, self._executor)

    def _write_weights(self, directory: Path) -> None:
        write_weights(directory, list(self._placement.modules.values()), self.precision)

    def _may_move(self) -> bool:
        """Reports whether the caller is the script itself.

        A loader's worker is not, and neither is a function such as map or a transform of torch.func.
        """
        is_transformed = torch._C._are_functorch_transforms_active()
        return self._dispatcher.has_mesh and not is_transformed and not hosts.is_tracing()

    def _export(self, export: Any, *args: Any, **kwargs: Any) -> Any:
        model = next(iter([*args, *kwargs.values()]), None)
        model = getattr(model, "__self__", model)
        parameters = list(model.parameters()) if isinstance(model, torch.nn.Module) else []
        if any(True for _ in hosts.wrappers_in([parameters, args, kwargs])):
            self._placement.bring_back()
        return export(*args, **kwargs)

    def _iterate(self, iterate: Any, loader: "torch.utils.data.DataLoader[Any]") -> Any:
        if loader.num_workers:
            self._placement.bring_back_some(hosts.wrappers_in(loader.dataset))
        return iterate(loader)

    def _moved(self, module: torch.nn.Module) -> torch.nn.Module:
        if self._may_move():
            self._placement.move_module(module)
        return module

    def _call_module(self, call: Any, module: torch.nn.Module, *args: Any, **kwargs: Any) -> Any:
        """Calls a module. An outermost call may first move it to the device, and counts as a model call there."""
        dispatcher = self._dispatcher
        if module in AUTOCAST_MODULES:
            call = asking_for_half(AUTOCAST_MODULES[module])(call)
        if dispatcher.step.model_depth:
            return call(module, *args, **kwargs)
        if id(module) not in self._placement.modules:
            self._moved(module)
        if not isinstance(next(module.parameters(), None), DeviceTensor):
            return call(module, *args, **kwargs)
        dispatcher.begin_model_call()
        self.statistics.evaluation_calls += not torch.is_grad_enabled()
        dispatcher.step.model_depth += 1
        try:
            return call(module, *args, **kwargs)
        finally:
            dispatcher.step.model_depth -= 1

    def _move_module(self, move: Any, module: torch.nn.Module, *args: Any, **kwargs: Any) -> Any:
        """Runs Module.to, which moves a model to the mesh too, whichever device it names."""
        device = args[0] if args else kwargs.get("device")
        target = device_of(device) if isinstance(device, torch.Tensor) and not device.is_meta else named(device)
        if target is not CPU and target is not GPU:
            return move(module, *args, **kwargs)
        return self._move_module_to(target, move, module, *args, **kwargs)

    def _move_module_to_gpu(self, move: Any, module: torch.nn.Module, device: Any = None) -> Any:
        named(device)  # A second GPU is refused before any parameter has moved.
        return self._move_module_to(GPU, move, module, device)

    def _move_module_to(self, device: Any, move: Any, module: torch.nn.Module, /, *args: Any, **kwargs: Any) -> Any:
        if not hosts.is_tracing():
            self._placement.rename(module.parameters(), device)
        move(module, *args, **kwargs)
        return self._moved(module)

    def _share_module(self, share: Any, module: torch.nn.Module) -> Any:
        """Brings a model back in one search, which share_memory_ would repeat for each of its tensors."""
        tensors = (x for x in (*module.parameters(), *module.buffers()) if isinstance(x, DeviceTensor))
        self._placement.bring_back_some(x for x in tensors if device_of(x) is CPU)
        return share(module)

    def _add_parameters(self, add: Any, optimizer: torch.optim.Optimizer, group: dict[str, Any]) -> None:
        add(optimizer, group)
        # A loader can have many workers, so none of them gets a device.
        if torch.utils.data.get_worker_info() is None and not hosts.is_tracing():
            self.before_training()
        if self._may_move():
            self._placement.move_tensors(optimizer.param_groups[-1]["params"])

    def _before_step(self, optimizer: torch.optim.Optimizer, *_: Any) -> None:
        self._optimizers.add(optimizer)
        self._placement.prepare_step(optimizer)

    def _after_step(self, optimizer: torch.optim.Optimizer, *_: Any) -> None:
        if any(isinstance(x, DeviceTensor) for group in optimizer.param_groups for x in group["params"]):
            self._step_counts.note(optimizer, self._executor.entries)
            self._dispatcher.end_step()


def _with_default(
    functions: Functions, handle: Any, context: Any, func: Any, types: Any, args: Any = (), kwargs: Any = None
) -> Any:
    """Lets the session's mode see a default device, whose own mode PyTorch keeps beneath all others."""
    if func in torch.utils._device._device_constructors() and (kwargs or {}).get("device") is None:
        return functions.__torch_function__(func, types, args, {**(kwargs or {}), "device": context.device})
    return handle(context, func, types, args, kwargs)


def _with_hooks_within(functions: Functions, push: Any, pack: Any, unpack: Any) -> None:
    """Lets a hook for saved tensors see the named devices, although it runs within a function of PyTorch."""
    push(lambda x: pack(x) if is_translating() else functions.run_within(pack, x), unpack)


def _enter_without_gradients(_: Any, mode: Any) -> None:
    """Replaces inference mode by no_grad, because an inference tensor could not be a view of a device tensor."""
    mode._plain = torch.set_grad_enabled(not mode.mode)


def _prefer_fused(fused: Any, plain: Any, parameters: list[torch.Tensor], *args: Any, **options: Any) -> Any:
    """Calls PyTorch's fused Adam in place of a plain one where possible, because the mesh has a kernel for it."""
    is_ordinary = not options["differentiable"] and not options["capturable"]
    is_ordinary = is_ordinary and not any(isinstance(options[name], torch.Tensor) for name in ("beta1", "beta2"))
    is_on_device = all(type(x) is DeviceTensor for x in parameters)
    if not is_ordinary or not is_on_device or len(set(map(id, parameters))) < len(parameters):
        return plain(parameters, *args, **options)
    # This makes autograd refuse a backward pass through a graph from before the step, as it does locally.
    torch.autograd.graph.increment_version(parameters)
    return fused(parameters, *args, **options)
