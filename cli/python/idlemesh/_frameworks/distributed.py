"""Lets a script that was written for DistributedDataParallel run as its only rank, and refuses further ranks.

With one rank, a reduction or a broadcast changes nothing, so neither has to wait for the device.
"""

import functools
import inspect
import os
from collections.abc import Callable
from contextlib import nullcontext
from typing import Any

from .._base.errors import Unsupported
from .._base.patching import overriding, wrap

_IDENTITIES = ("all_reduce", "broadcast", "reduce")


def _require_one_rank(count: int, advice: str) -> None:
    if count > 1:
        raise Unsupported(
            f"a script on the mesh has one rank, not {count}; {advice}. To train one model on several devices, use "
            "idlemesh.loop(..., devices=N)"
        )


def patch_process_groups(module: Any) -> None:
    """Patches torch.distributed. Its groups get the backend Gloo, since NCCL needs a local GPU."""

    def initialize(original: Callable[..., None], /, *args: Any, **kwargs: Any) -> None:
        size = inspect.signature(original).bind(*args, **kwargs).arguments.get("world_size", -1)
        _require_one_rank(size if size > 0 else int(os.environ.get("WORLD_SIZE", "1")), "start one process")
        overriding(backend="gloo", device_id=None)(original, *args, **kwargs)

    if not module.is_available():
        return
    module.is_nccl_available = lambda: False
    wrap(module, "init_process_group", initialize)
    wrap(module, "new_group", overriding(backend="gloo", device_id=None))
    wrap(module, "barrier", overriding(device_ids=None))
    for name in _IDENTITIES:
        wrap(module, name, functools.partial(_on_nothing, module))
    for name in ("all_gather_into_tensor", "all_gather_single"):
        if hasattr(module, name):
            wrap(module, name, _gather)


def _gather(gather: Callable[..., Any], /, output_tensor: Any, input_tensor: Any, *args: Any, **kwargs: Any) -> Any:
    """Copies the only rank's tensor. Like NCCL, and unlike Gloo, it accepts an output of any shape."""
    import torch

    output_tensor.detach().copy_(input_tensor.detach().reshape(output_tensor.shape))
    return gather(torch.zeros(1, device="cpu"), torch.zeros(1, device="cpu"), *args, **kwargs)


def _on_nothing(module: Any, collective: Callable[..., Any], /, tensor: Any, *args: Any, **kwargs: Any) -> Any:
    """Runs a collective on a placeholder, which still checks the other arguments and returns a handle."""
    import torch

    is_scaled = any(x == module.ReduceOp.PREMUL_SUM for x in (*args, *kwargs.values()) if type(x) is module.ReduceOp)
    return collective(tensor if is_scaled else torch.zeros(1, device="cpu"), *args, **kwargs)


def patch_data_parallel(module: Any) -> None:
    """Makes DistributedDataParallel a plain wrapper. Its reducer would copy every gradient through the client."""
    import torch

    def initialize(wrapper: Any, module: Any, device_ids: Any = None, *_: Any, **options: Any) -> None:
        torch.nn.Module.__init__(wrapper)
        wrapper.module = module
        wrapper.device_ids = device_ids
        wrapper.process_group = options.get("process_group") or torch.distributed.group.WORLD
        wrapper.require_backward_grad_sync = True

    kind = module.DistributedDataParallel
    kind.__init__ = initialize
    kind.forward = lambda wrapper, *args, **kwargs: wrapper.module(*args, **kwargs)
    kind.no_sync = kind.join = lambda *_, **__: nullcontext()
    kind.register_comm_hook = kind._set_static_graph = lambda *_, **__: None
    del kind.train, kind.__setstate__
    kind.__getstate__ = lambda wrapper: {**vars(wrapper), "process_group": None}


def patch_torchrun(module: Any) -> None:
    """Patches the launcher that torchrun calls."""

    def launch(original: Callable[..., Any], config: Any, /, *args: Any, **kwargs: Any) -> Any:
        _require_one_rank(config.nproc_per_node * config.max_nodes, "pass --nproc-per-node 1 and --nnodes 1")
        return original(config, *args, **kwargs)

    wrap(module, "launch_agent", launch)


def patch_torchrun_arguments(module: Any) -> None:
    wrap(module, "determine_local_world_size", lambda count, text: 1 if text in ("auto", "gpu") else count(text))


def patch_accelerate_launch(module: Any) -> None:
    def validate(original: Callable[..., Any], args: Any) -> Any:
        result = original(args)
        _require_one_rank(args.num_processes or 1, "pass --num_processes 1")
        return result

    wrap(module, "_validate_launch_command", validate)
