"""Runs cases on the mesh, many in one job, and judges their results against eager PyTorch."""

# Any exception is an outcome of its case.
# ruff: noqa: BLE001

import collections
import contextlib
import copy
import itertools
import os
import re
import tempfile
import traceback
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import idlemesh
import torch
from idlemesh._format.samples import Samples, outputs_of
from idlemesh._inference.traced_model import TracedModel
from torch.utils import _pytree as pytree


@dataclass(eq=False)
class Case:
    suite: str
    name: str
    function: Any  # of the tensors; cases with the same function share a trace
    tensors: list
    about: str = ""
    expected: Any = None
    outcome: str = ""
    detail: str = ""
    confirmed: bool | None = None
    finite: bool = True  # whether all inputs are
    perturbed: bool = False


def leaves(x):
    return [t for t in pytree.tree_leaves(x) if isinstance(t, torch.Tensor)]


def split(tree):
    """Returns the tensors of a tree, and a function that puts others in their places."""
    flat, spec = pytree.tree_flatten(tree, is_leaf=lambda x: isinstance(x, torch.Size))

    def fill(tensors):
        rest = iter(tensors)
        return pytree.tree_unflatten([next(rest) if isinstance(x, torch.Tensor) else x for x in flat], spec)

    return [x for x in flat if isinstance(x, torch.Tensor)], fill


def describe(tree):
    def short(x):
        return f"{str(x.dtype)[6:]}{list(x.shape)}" if isinstance(x, torch.Tensor) else x

    return str(pytree.tree_map(short, tree, is_leaf=lambda x: isinstance(x, torch.Size)))[:260]


def weights(t):
    """Returns a fixed, uneven gradient for a result."""
    return torch.tensor([(i * 37 % 17 - 7.5) / 8 for i in range(t.numel())], dtype=t.dtype).reshape(t.shape)


def ordinary(t):
    return t.layout == torch.strided and not t.is_complex() and not t.is_nested and t.numel() <= 50_000


def eager(case):
    """Sets the expected value, and reports whether it is deterministic and consists of dense, real tensors."""
    state = torch.get_rng_state()
    try:
        with torch.no_grad():
            result = case.function(*[t.detach().clone() for t in case.tensors])
    except Exception:
        return False
    case.expected = [t.detach() for t in leaves(result)]
    case.finite = all(t.isfinite().all() for t in case.tensors if ordinary(t))
    is_deterministic = torch.equal(state, torch.get_rng_state())
    return bool(case.expected) and is_deterministic and all(map(ordinary, case.tensors + case.expected))


def mismatch(expected, actual, is_precise=False):
    """Returns a mask of the elements that differ by more than rounding."""
    if not expected.is_floating_point():
        return expected != actual
    e, a = expected.double(), actual.double()
    sizes = e[e.isfinite()].abs()
    typical = min(sizes.median().item(), 100) if sizes.numel() else 0
    if is_precise and expected.dtype is torch.float64:
        return ~torch.isclose(a, e, 1e-10, 1e-12 + 1e-11 * typical, equal_nan=True)
    rtol = 1e-3 if expected.element_size() > 2 else 2e-2
    return ~torch.isclose(a, e, rtol, 1e-5 + 1e-4 * typical, equal_nan=True)


def judge(case, actual, exact=None):
    """Returns an outcome and its detail. exact gives the results in float64, which may excuse a difference."""
    if len(actual) != len(case.expected):
        return "wrong", f"{len(actual)} results, not {len(case.expected)}"
    outcome, precise = ("right", ""), None
    for i, (e, a) in enumerate(zip(case.expected, actual)):
        if (e.shape, e.dtype) != (a.shape, a.dtype):
            return "wrong", f"result {i} is {describe(a)}, not {describe(e)}"
        bad = mismatch(e, a, is_precise=case.suite.startswith("float64"))
        if bad.any() and exact and not case.perturbed and e.dtype == torch.float32:
            with contextlib.suppress(Exception):  # Some operators lack float64.
                precise = precise or exact()
                bad &= mismatch(precise[i].float(), a)
        if not bad.any():
            continue
        serious = bad & e.isfinite() if case.finite else torch.zeros_like(bad)
        at = (serious if serious.any() else bad).flatten().nonzero()[:3, 0]
        given = [t.flatten()[at].tolist() for t in case.tensors if t.shape == e.shape][:2]
        detail = (
            f"result {i}: {int(bad.sum())}/{e.numel()} differ; expected {e.flatten()[at].tolist()}, "
            f"got {a.flatten()[at].tolist()}" + (f", inputs there {given}" if given else "")
        )
        detail = re.sub(r"-?\d+\.\d{7,}(e[-+]\d+)?", lambda m: f"{float(m[0]):.6g}", detail)
        if serious.any():
            return "wrong", detail
        outcome = "nonfinite", detail
    return outcome


def in_float64(case):
    def run():
        function = (
            copy.deepcopy(case.function).double() if isinstance(case.function, torch.nn.Module) else case.function
        )
        with torch.no_grad():
            return leaves(function(*[t.double() if t.dtype == torch.float32 else t.clone() for t in case.tensors]))

    return run


def classify(error):
    text = " ".join(str(error).split())
    if isinstance(error, idlemesh.Unsupported):
        return "refused" if re.search(r"line \d+", text) else "rejected", text[:300]
    if isinstance(error, idlemesh.InvalidInput):
        return "rejected", text[:300]
    if isinstance(error, idlemesh.Error):
        return "failed", text[:300]
    frame = traceback.extract_tb(error.__traceback__)[-1]
    return "traceback", f"{type(error).__name__}: {text[:200]} ({os.path.basename(frame.filename)}:{frame.lineno})"


def blamed(error, count):
    """Maps the samples that an error of meshctl names to their lines. Without one, the node or the script is broken."""
    found = {
        int(m[1]): line for line in str(error).splitlines() if (m := re.search(r"[ (](\d{6})(?:\.npy)?[:) ]", line))
    }
    if not found and count > 1:
        raise error
    return found or {0: str(error)}


class Dispatch(torch.nn.Module):
    def __init__(self, functions):
        super().__init__()
        # A built-in method hides the functions from the tracer, which would search all of op_db for state.
        self.function = functions.__getitem__
        self.owned = torch.nn.ModuleList(f for f in functions if isinstance(f, torch.nn.Module))

    def forward(self, number, *tensors):
        return self.function(number)(*tensors)


def map_together(cases, directory):
    """Runs cases whose inputs have the same types, and whose results are equally many, in one job."""
    functions = list(dict.fromkeys(case.function for case in cases))
    model, ready, errors = TracedModel(Dispatch(functions), directory, compare=False), [], {}
    for case in cases:
        try:
            if case.function not in errors:
                ready.append((case, *model.prepare((functions.index(case.function), *case.tensors))[:2]))
                continue
        except Exception as e:
            errors[case.function] = classify(e)
        case.outcome, case.detail = errors[case.function]
    for attempt in itertools.count():
        if not ready:
            return
        samples = Samples(directory / f"in{attempt}")
        for _, inputs, _ in ready:
            samples.add(inputs)
        try:
            job = idlemesh.submit(model.file(), inputs=samples.inputs)
            job.wait(progress=False)
            break
        except idlemesh.Error as e:
            for number, line in blamed(e, len(ready)).items():
                culprit, early = ready[number][0], isinstance(e, idlemesh.InvalidInput)
                for case, _, _ in ready:
                    if case is culprit or early and case.function is culprit.function:
                        case.outcome, case.detail = classify(e)[0], " ".join(line.split())[:300]
            ready = [item for item in ready if not item[0].outcome]
    outputs = job.download(directory / "out")
    for number, (case, _, hint) in enumerate(ready):
        try:
            actual = leaves(model.restore(outputs_of(outputs, number, 1), hint))
        except Exception as e:
            case.outcome, case.detail = classify(e)
        else:
            case.outcome, case.detail = judge(case, actual, in_float64(case))


def perturb(cases):
    for case in cases:
        i = int(case.suite == "module step" and len(case.expected) > 1)  # A gradient, not the loss.
        if case.expected and case.expected[i].numel():
            e = case.expected[i] = case.expected[i].clone(memory_format=torch.contiguous_format)
            case.perturbed = True
            last = e.view(-1)[-1:]
            last.copy_(~last if e.dtype == torch.bool else last * 1.01 + 0.02 if e.is_floating_point() else last + 1)


def map_all(cases, control, size):
    cases, groups = [case for case in cases if eager(case)], collections.defaultdict(list)
    if control:
        perturb(cases)
    for case in cases:
        groups[tuple(t.dtype for t in case.tensors), len(case.expected)].append(case)
    for group in groups.values():
        for start in range(0, len(group), size):
            with tempfile.TemporaryDirectory() as directory:
                map_together(group[start : start + size], Path(directory))
    return cases
