"""Tests that autocast keeps PyTorch's rules about types. test_half.py has the precision of its products."""

import threading
from concurrent.futures import ThreadPoolExecutor

import idlemesh
import pytest
import torch
import torch.nn.functional as F
from devices import on_mesh
from idlemesh._capture.autocast import following_autocast
from idlemesh._capture.environment import OnCPU
from launching import run_on_mesh
from torch import nn
from torch.utils.checkpoint import checkpoint

# Importing PyTorch's lists changes its global flags, so they get a process of their own.
OPERATORS = """
import json, torch
from torch.testing._internal.autocast_test_lists import AutocastTestLists
from torch.utils._pytree import tree_leaves, tree_map_only

torch.nn.Linear(1, 1).cuda()(torch.ones(1).cuda())
modules = {"torch": torch, "methods": torch.Tensor, "nn": torch._C._nn, "linalg": torch._C._linalg}
faults, count = [], 0
for group, cases in vars(AutocastTestLists("cpu")).items():
    for name, args, *rest in cases if group != "banned" else ():
        if "cudnn" in name:
            continue
        kwargs = rest[0] if rest and isinstance(rest[0], dict) else {}
        args = ("bk,bq->qk", *rest[0]) if name == "einsum" else args  # The list's equation does not fit its operands.
        for narrows_first in {False, group.endswith("fp16")}:
            moved = list(tree_map_only(torch.Tensor, torch.Tensor.cuda, args))
            if narrows_first and isinstance(moved[0], torch.Tensor):
                moved[0] = moved[0].half()
            count += 1
            try:
                with torch.autocast("cuda", torch.float16):
                    result = getattr(modules[group.partition("_")[0]], name)(*moved, **kwargs)
            except Exception as error:
                faults.append(f"{name}: {error}")
                continue
            dtypes = {x.dtype for x in tree_leaves(result) if isinstance(x, torch.Tensor)}
            if dtypes - {torch.float32, torch.bool} and not group.endswith("fp16"):
                faults.append(f"{name}: {dtypes}")
json.dump([faults, count], open("result.json", "w"))
"""


def test_operators_of_pytorchs_own_tests_accept_their_inputs_and_give_float32(tmp_path):
    outcome = run_on_mesh(tmp_path, OPERATORS)
    assert outcome.code == 0, outcome.stderr
    faults, count = outcome.result
    assert not faults, "\n".join(faults)
    assert count > 100


class Exponential(torch.autograd.Function):
    @staticmethod
    @torch.amp.custom_fwd(device_type="cuda", cast_inputs=torch.float32)
    def forward(context, x):
        return x.exp()


class Mixed(nn.Module):
    def __init__(self, device):
        super().__init__()
        self.device = device
        self.layer, self.convolution, self.lstm = nn.Linear(4, 4).half(), nn.Conv1d(4, 2, 1), nn.LSTM(4, 2)

    def forward(self, x):
        with torch.autocast(self.device, torch.float16):
            assert torch.is_autocast_enabled(self.device) and torch.get_autocast_dtype(self.device) is torch.float16
            y = self.layer(x.half())
            results = [self.convolution(y[None]), self.lstm(y)[0], y @ x, y.softmax(1), F.mse_loss(y, y + 400)]
            if self.device == "cuda":
                results.append(Exponential.apply(y + 14))
        assert not torch.is_autocast_enabled(self.device)
        return y, results


def assert_follows_the_rules(y, results):
    assert y.dtype is torch.float16
    assert all(x.dtype is torch.float32 and x.isfinite().all() for x in results)


@torch.no_grad()
def test_traced_function_follows_the_rules():
    for device in ("cpu", "cuda"):
        assert_follows_the_rules(*next(iter(idlemesh.map(Mixed(device).eval(), [torch.randn(4, 4)]))))


@torch.no_grad()
def test_script_follows_the_rules():
    with on_mesh():
        for device in ("cpu", "cuda"):
            assert_follows_the_rules(*Mixed(device).to(device)(torch.randn(4, 4).to(device)))


class Writing(nn.Module):
    """Writes a result that has 16 bits on a GPU, and float32 on the mesh, to 16-bit tensors."""

    def __init__(self):
        super().__init__()
        self.layer, self.norm = nn.Linear(4, 4).bfloat16(), nn.BatchNorm1d(4, momentum=1).bfloat16()
        self.register_buffer("written", torch.zeros(2, 3, 4, dtype=torch.bfloat16))

    def forward(self, x, rows):
        with torch.autocast("cuda", torch.bfloat16):
            y = self.layer(x)
            self.written[0][rows] = y
            self.written[1].index_add_(0, rows, y)
            self.norm(y)
            return self.written[0].lerp(y, 0.5)

    def assert_has_written(self, x):
        y = F.linear(x, self.layer.weight.float(), self.layer.bias.float())
        torch.testing.assert_close(self.written, y.expand(2, 3, 4).bfloat16())
        torch.testing.assert_close(self.norm.running_mean, y.mean(0).bfloat16(), rtol=0.02, atol=0.01)


@torch.no_grad()
def test_script_writes_float32_results_to_16_bit_tensors():
    model, x = Writing(), torch.randn(3, 4) + 3
    with on_mesh():
        assert model.cuda()(x.cuda(), torch.arange(3).cuda()).dtype is torch.float32
    model.assert_has_written(x)


@torch.no_grad()
@pytest.mark.usefixtures("unquoted")
def test_traced_function_writes_float32_results_to_16_bit_tensors():
    def step(x):
        with torch.no_grad():
            model(x, torch.arange(3))

    model, x = Writing(), torch.randn(3, 4) + 3
    idlemesh.loop(step, [x], state=[model]).wait()
    model.assert_has_written(x)


def test_context_in_float32_gives_float32():
    x = torch.ones(2, 2, dtype=torch.bfloat16)
    with following_autocast(), OnCPU():
        for dtype in (torch.bfloat16, torch.float32):
            with torch.autocast("cuda", dtype):
                assert (x @ x).dtype is dtype


@pytest.mark.parametrize("is_reentrant", [False, True])
@pytest.mark.parametrize("dtype", [torch.bfloat16, torch.float32])
def test_checkpointing_repeats_a_pass_with_its_states_and_types(dtype, is_reentrant):
    def forward(x):
        with torch.autocast("cpu", enabled=False):
            y = x.softmax(0)
        seen.append((torch.is_autocast_enabled("cuda"), torch.get_autocast_dtype("cuda"), y.dtype, x.sum().dtype))
        return y * y

    seen, x = [], torch.randn(4, dtype=torch.bfloat16, requires_grad=True)
    with following_autocast(), OnCPU():
        with torch.autocast("cuda", dtype):
            y = checkpoint(forward, x, use_reentrant=is_reentrant)
        y.sum().backward()
    first, repeated = seen
    assert first == repeated
    assert not torch._C._is_any_autocast_enabled()


def test_threads_that_share_a_decorator_all_leave_autocast():
    def is_enabled_afterwards(_):
        wait()
        return torch._C._is_any_autocast_enabled()

    with following_autocast(), ThreadPoolExecutor(2) as threads:
        wait = torch.autocast("cuda")(threading.Barrier(2).wait)
        assert not any(threads.map(is_enabled_afterwards, range(2)))
