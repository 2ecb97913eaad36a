"""Finds what a LightningModule's steps use for reporting, and diverts it into their epilogues while they are traced.

Metrics, loggers and lists of outputs stay on this machine, so they are hidden from the state that the mesh carries.
"""

import copy
import functools
import sys
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from types import FunctionType
from typing import Any

import torch
from torch.overrides import TorchFunctionMode

from .._base.source import callers, is_plumbing, is_users
from .._capture.objects import HIDDEN, tables_of
from .._capture.placeholder import refuse
from .._capture.snapshot import Snapshot
from .epilogue import Epilogue, Pending, forced, leaves_of
from .trainer_steps import replacing

_OF_LOOP = {HIDDEN, "_trainer", "_current_fx_name", "_metric_attributes", "_device", "_param_requires_grad_state"}
_METRIC_LIBRARIES = ("torchmetrics.functional", "sklearn.metrics")
_IMAGE_LIBRARY, _IMAGE_FUNCTIONS = "torchvision.utils", ("make_grid", "save_image")
_OUTPUT_LISTS = "_idlemesh_output_lists"  # A later stage must know them, although they may no longer be empty.


def _is_metric(x: Any) -> bool:
    library = sys.modules["torchmetrics"]
    return isinstance(x, (library.Metric, library.MetricCollection, library.MetricTracker))


def _is_empty_list(x: Any) -> bool:
    """Reports whether x is an empty list, or a dict of such."""
    if isinstance(x, dict):
        return (bool(x) or type(x) is defaultdict and x.default_factory is list) and all(
            map(_is_empty_list, x.values())
        )
    return type(x) is list and not x


def _has_metric(x: Any) -> bool:
    if isinstance(x, (dict, list, torch.nn.ModuleDict, torch.nn.ModuleList)) and not _is_metric(x):
        return any(map(_has_metric, x.values() if isinstance(x, (dict, torch.nn.ModuleDict)) else x))
    return _is_metric(x)


def _reports(function: FunctionType) -> bool:
    library = str(function.__module__)
    return library.startswith(_METRIC_LIBRARIES) or library == _IMAGE_LIBRARY and function.__name__ in _IMAGE_FUNCTIONS


def _reporting_functions(model: Any) -> Iterator[tuple[Any, dict[str, Any]]]:
    """Yields the namespaces through which a step can reach functional metrics and the like, with those functions."""
    owners = [model]
    for name, module in list(sys.modules.items()):
        variables = getattr(module, "__dict__", {})
        is_library = name.startswith(_METRIC_LIBRARIES) and "__path__" in variables
        if is_library or name in ("__main__", _IMAGE_LIBRARY) or is_users(variables.get("__file__")):
            owners.append(module)
    for owner in owners:
        functions = ((name, x) for name, x in vars(owner).items() if type(x) is FunctionType)
        yield owner, {name: x for name, x in functions if _reports(x)}


class Effects:
    """The reporting objects of one model."""

    def __init__(self, model: Any, undo: ExitStack) -> None:
        """They stay hidden until undo is closed."""
        self.attributes: set[str] = set()
        """The model's attributes that epilogues may change."""
        self._model, self._undo = model, undo
        self._lists: set[str] = vars(model).setdefault(_OUTPUT_LISTS, set())
        self._read: set[str] = set()  # the lists that a step has read
        self._metrics: dict[int, Any] = {}
        self._functions = [(owner, found) for owner, found in _reporting_functions(model) if found]
        for module in model.modules():
            if "_trainer" in vars(module):
                self._hide(module, {*_OF_LOOP, _OUTPUT_LISTS})
        vars(model)[HIDDEN] |= self._lists

    def _hide(self, module: Any, names: set[str]) -> None:
        self._undo.enter_context(replacing(module, **{HIDDEN: {HIDDEN, *names}}))

    def update(self, before_change: Callable[[], None]) -> None:
        """Hides the lists and the metrics that are new, which hooks may create at any time."""
        model = self._model
        lists = {name for name, x in vars(model).items() if _is_empty_list(x) and not name.startswith("_hparams")}
        modules = (x for _, x in Snapshot({("",): model}).instances(torch.nn.Module))
        metrics = {id(x): x for x in modules if _is_metric(x) and id(x) not in self._metrics}
        if metrics or lists - self._lists:
            before_change()
        self._lists |= lists
        vars(model)[HIDDEN] |= lists
        self._metrics |= metrics
        for metric in metrics.values():
            self._hide(metric, {name for table in tables_of(metric) or () for name in table})
        holders = {name for table in tables_of(model) or () for name, x in table.items() if _has_metric(x)}
        self.attributes = (self._lists | holders) - {"_modules"}

    @contextmanager
    def diverted(self, epilogue: Epilogue) -> Iterator[None]:
        model, trainer = self._model, self._model.trainer
        with ExitStack() as stack:
            for owner, functions in self._functions:
                calls = {name: functools.partial(epilogue.call, x) for name, x in functions.items()}
                stack.enter_context(replacing(owner, **calls))
            for metric in self._metrics.values():
                stack.enter_context(replacing(metric, **_stand_ins(metric, epilogue)))
            loggers = [epilogue.refer(x, force=functools.partial(forced, x), kind=type(x)) for x in trainer.loggers]
            stack.enter_context(replacing(trainer, _loggers=loggers))
            lists = {name: self._list(name, epilogue) for name in sorted(self._lists & vars(model).keys())}
            stack.enter_context(replacing(model, **lists))
            with _PendingMode(model, epilogue):
                yield
            for name, stand_in in lists.items():
                if vars(model)[name] is not stand_in:
                    epilogue.call(setattr, model, name, vars(model)[name])
                if name in self._read and epilogue.uses(stand_in):
                    _refuse_read(name)

    def _list(self, name: str, epilogue: Epilogue) -> Pending:
        real = vars(self._model)[name]

        def read() -> Any:
            """Allows a list that stays empty, which is a setting and collects nothing."""
            self._read.add(name)
            if not _is_empty_list(real):
                _refuse_read(name)
            return _frozen(real)

        return epilogue.refer(self._model, name, force=read, kind=type(real))


def _frozen(lists: Any) -> Any:
    return {key: _frozen(x) for key, x in lists.items()} if isinstance(lists, dict) else ()


def _refuse_read(name: str) -> None:
    refuse(f"the step reads self.{name}, which is filled only after the step; read it in a hook, or test batch_idx")


def _stand_ins(metric: Any, epilogue: Epilogue) -> dict[str, Any]:
    """Returns the attributes that a metric has while a step is traced."""
    attributes = dict(vars(metric))

    def without_history() -> Any:
        fresh = object.__new__(type(metric))
        vars(fresh).update(attributes)
        fresh = copy.deepcopy(fresh)
        fresh.reset()
        return fresh

    def forward(*args: Any, **kwargs: Any) -> Any:
        result = epilogue.refer(metric, force=without_history)(*args, **kwargs)
        if isinstance(metric, torch.nn.ModuleDict):  # Steps merge a collection's results with other dicts.
            return {name: result[name] for name in metric.keys()}  # noqa: SIM118  # Only keys adds the prefix.
        return result

    names = ("update", "compute", "reset", "_forward_cache", *attributes.get("_defaults", ()))
    # A metric's hash covers the states that _defaults names, and _apply would move them to a device.
    others = {"forward": forward, "_defaults": {}, "_apply": lambda *_: metric}
    return {name: epilogue.refer(metric, name) for name in names} | others


class _PendingMode(TorchFunctionMode):
    """Puts off PyTorch's functions of pending values, and the conversions with which a step collects predictions."""

    def __init__(self, model: Any, epilogue: Epilogue) -> None:
        super().__init__()
        self._model, self._epilogue = model, epilogue

    def __torch_function__(self, func: Any, types: Any, args: Sequence[Any] = (), kwargs: Any = None) -> Any:
        kwargs = kwargs or {}
        if func in (torch.Tensor.numpy, torch.Tensor.tolist) and self._is_in_step():
            return self._epilogue.call(func, *args, **kwargs)
        if Pending not in types and func not in (torch.tensor, torch.as_tensor):
            result = func(*args, **kwargs)
            self._epilogue.note_selection(result, func, args, kwargs)
            return result
        leaves = leaves_of((args, kwargs))
        if Pending not in map(type, leaves):
            return func(*args, **kwargs)
        if any(map(torch.is_tensor, leaves)):  # The result may be part of the model's computation.
            return func(*forced(args), **forced(kwargs))
        return self._epilogue.call(func, *args, **kwargs)

    def _is_in_step(self) -> bool:
        frame = next(x for x in callers(sys._getframe()) if not is_plumbing(x.f_code.co_filename))
        return frame.f_code.co_name != "forward" and frame.f_locals.get("self") is self._model
