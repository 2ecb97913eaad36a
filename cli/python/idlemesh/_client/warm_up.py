"""Quotes a tiny model, which tests a job's options and makes meshctl compile the runner."""

import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import numpy as np

from .._format import onnx
from . import meshctl
from .jobs import submit_command


@contextmanager
def tiny_model(is_metered: bool) -> Iterator[tuple[Path, dict[str, Path]]]:
    """Yields a tiny model with its inputs.

    Without is_metered, the shape of its result depends on the data, which keeps a quote from metering it.
    """
    nodes = [
        onnx.node("Relu", ["x"], ["positive"]),
        onnx.node("Identity" if is_metered else "NonZero", ["positive"], ["y"]),
    ]
    with tempfile.TemporaryDirectory(prefix="idlemesh-", ignore_cleanup_errors=True) as temporary:
        model, sample = Path(temporary, "options.onnx"), Path(temporary, "options.npy")
        onnx.save(model, onnx.graph(nodes, ["y"], {"x": np.dtype(np.float32)}))
        np.save(sample, np.zeros(1, np.float32))
        yield model, {"x": sample}


@contextmanager
def compiling_runner() -> Iterator[None]:
    """Meters a tiny model during the context, because a home's first quote compiles the runner, which takes seconds."""
    with (
        tiny_model(is_metered=True) as (model, inputs),
        meshctl.meanwhile(*submit_command(model, (), inputs, {"dry_run": True})),
    ):
        yield
