"""Gives the mesh the calls that PyTorch rejects: op_db's invalid samples, and valid ones with elements out of range."""

# Any exception is an outcome of its case.
# ruff: noqa: BLE001

import itertools
import re
from typing import Any, NamedTuple

import idlemesh
import torch
from devices import SharedLink, on_mesh
from opinfo_cases import Dispatch, describe, leaves, ordinary, split
from opinfo_operators import SKIPPED

OUTLIERS = {True: [-1.5, 0.0, 2.0, float("nan"), float("inf")], False: [-1, -1000, 0, 1000]}
# An outlier can crash the kernels of these operators: the first trust their indices, and the others call LAPACK.
UNCHECKED = re.compile(r"^_|backward|^histogram|^linalg\.(?!solve_tri|vec|cross|multi)|^lu|svd|pca|nuc|pinverse|cholesky")


class Invalid(NamedTuple):
    name: str
    function: Any
    tensors: list
    about: str
    error: str
    """The message of eager PyTorch."""


def storages(tensors):
    """Returns the distinct storages of some tensors as vectors, and a function that views copies of those alike.

    Tensors that overlap still do so then.
    """
    wholes, places = {}, []
    for t in tensors:
        key = t.untyped_storage()._cdata, t.dtype
        wholes.setdefault(key, torch.empty(0, dtype=t.dtype).set_(t.untyped_storage()))
        places.append((list(wholes).index(key), t.shape, t.stride(), t.storage_offset()))
    return list(wholes.values()), lambda copies: [copies[i].as_strided(*layout) for i, *layout in places]


def _error_of(function, tensors):
    wholes, views = storages(tensors)
    try:
        with torch.no_grad():
            function(*views([whole.clone() for whole in wholes]))
    except Exception as e:
        return " ".join(str(e).split())[:200]
    return None


def _call_of(op, sample):
    tree = sample.input, sample.args, sample.kwargs
    tensors, fill = split(tree)

    def function(*tensors):
        first, args, kwargs = fill(tensors)
        return leaves(op(first, *args, **kwargs))

    is_usable = tensors and all(ordinary(t) and t.is_cpu for t in tensors)
    return (function, [t.detach() for t in tensors], describe(tree)) if is_usable else None


def _invalid_samples(name, op):
    samples = op.error_inputs("cpu") if op.error_inputs_func else ()
    for function, tensors, about in filter(None, (_call_of(op, x.sample_input) for x in samples)):
        error = _error_of(function, tensors)
        if error is not None:
            yield Invalid(name, function, tensors, about, error)


def _with_outliers(tensors):
    """Yields the tensors with an outlier in the first, the last or all elements of one of them."""
    for i, t in enumerate(tensors):
        if t.numel() and t.dtype is not torch.bool:
            for value, place in itertools.product(OUTLIERS[t.is_floating_point()], (0, -1, slice(None))):
                changed = t.clone(memory_format=torch.contiguous_format)
                changed.view(-1)[place] = torch.tensor(value).to(t.dtype)
                yield [*tensors[:i], changed, *tensors[i + 1 :]], f"{value} in tensor {i}"


def _out_of_range(name, op):
    """Yields one case for each tensor and each message with which PyTorch rejects an outlier."""
    seen = set()
    for dtype in sorted({torch.float32, torch.int64} & set(op.supported_dtypes("cpu")), key=str):
        torch.manual_seed(0)
        calls = (_call_of(op, sample) for sample in itertools.islice(op.sample_inputs("cpu", dtype), 24))
        for function, tensors, about in filter(None, calls):
            if sum(t.numel() for t in tensors) > 2000 or _error_of(function, tensors) is not None:
                continue
            for changed, change in _with_outliers(tensors):
                if "embedding_bag" in name and re.match("-?1000 in tensor 2", change):  # PyTorch reads beyond its input.
                    continue
                error = _error_of(function, changed)
                kind = error and (re.sub(r"-?[\d.]+|nan|inf", "N", error), change.split()[-1], change[0] == "-")
                if kind and kind not in seen:
                    seen.add(kind)
                    yield Invalid(name, function, changed, f"{change} of {about}", error)


def invalid_cases(only=""):
    from torch.testing._internal import common_methods_invocations as db

    db.wrapper_set_seed = lambda op, *args, **kwargs: op(*args, **kwargs)
    for op in db.op_db:
        name = op.name + ("." + op.variant_test_name if op.variant_test_name else "")
        if re.search(only, name) and not SKIPPED.search(name):
            yield from _invalid_samples(name, op)
            if not UNCHECKED.search(name):
                yield from _out_of_range(name, op)


def raises_in_map(case):
    wholes, views = storages(case.tensors)

    def function(*batch):
        return case.function(*views([whole.clone() for whole in batch]))

    try:
        list(idlemesh.map(Dispatch([function]), [(0, *wholes)], progress=False, compare=False, audit="none"))
    except Exception:
        return True
    return False


class Scripts:
    """Runs cases as scripts. They share a service until one of them makes it fail."""

    def __init__(self):
        self._link = SharedLink()

    def raises(self, case):
        wholes, views = storages(case.tensors)
        try:
            with on_mesh(self._link, compare=False) as session, torch.no_grad():
                condition = torch.nn.Linear(1, 1).cuda()(torch.ones(1).cuda())[0].abs() >= 0
                # Only the device knows what follows from a weight.
                tensors = views([torch.where(condition, whole, whole) for whole in map(torch.Tensor.cuda, wholes)])
                for result in case.function(*tensors):
                    result.cpu()
        except Exception:
            if session.is_refused:
                self._link.end(has_succeeded=False)
                self._link = SharedLink()
            return True
        return False

    def close(self):
        self._link.end()
