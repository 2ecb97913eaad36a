"""Writes a directory that meshctl serves without Python."""

import json
import os
import tempfile
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from .._base.errors import InvalidInput
from .._base.tree import is_pipeline
from .._base.versions import check_torch
from .._format.precision import Precision, runner_arguments

_DESCRIPTION = "idlemesh.json"  # gpu/model/pipeline/export.go reads this file.
_FORMAT = 1
_WEIGHTS = "model.onnx.data"


def export(
    model: Any,
    directory: str | os.PathLike[str],
    *examples: Any,
    sizes: Sequence[str] | None = None,
    steps: Iterable[int] | None = None,
    precision: Precision = "float32",
    compare: bool = True,
) -> Path:
    """Writes a model to a directory that `meshctl models add` takes. The directory has no pickle and no Python code.

    Args:
        model: A text-to-image pipeline of diffusers, or a module in evaluation mode.
        directory: A new or empty directory, or an earlier export, which is replaced.
        *examples: For a module, a batch as map takes it. The batch size stays variable, and so does the length of
            integer inputs such as tokens. With several examples, the axes that differ among them are the lengths.
            For a pipeline, an optional dict of its arguments, which become the defaults of every request.
        sizes: The sizes that a pipeline serves, such as ["1024x1024", "1216x832"]. The first is the default.
        steps: The numbers of steps that a pipeline serves. The default is from 1 to 50.
        precision: With "int8", large linear layers compute in 8-bit integers, and weights are stored in 8 bits.
        compare: Whether to compare each network's graph with eager PyTorch.

    Returns:
        The directory.

    Raises:
        InvalidInput: An argument is wrong, or the directory holds other files.
        Unsupported: The model does something that the mesh cannot.

    Example:
        >>> idlemesh.export(pipe, "turbo", {"num_inference_steps": 4, "guidance_scale": 0}, steps=range(1, 9))
        >>> idlemesh.export(resnet.eval(), "resnet", torch.randn(1, 3, 224, 224))
    """
    check_torch()
    runner_arguments(precision)
    target = Path(directory).expanduser().resolve()
    _require_replaceable(target)
    target.parent.mkdir(parents=True, exist_ok=True)
    description: dict[str, Any] = {"format": _FORMAT, "class": type(model).__name__, "precision": precision}
    with tempfile.TemporaryDirectory(prefix=f".{target.name}-", dir=target.parent) as temporary:
        scratch = Path(temporary)
        if is_pipeline(model):
            from .pipelines.export import PipelineExport

            if len(examples) > 1 or not all(isinstance(example, Mapping) for example in examples):
                raise InvalidInput("the example for a pipeline is one dict of its arguments")
            pipeline = PipelineExport(model, scratch, dict(*examples), compare, precision, _WEIGHTS)
            description["images"] = pipeline.write(sizes, steps)
        else:
            from .module_export import ModuleExport

            if sizes is not None or steps is not None:
                raise InvalidInput("sizes and steps apply only to a pipeline of diffusers")
            ModuleExport(model, scratch, compare, precision, _WEIGHTS).write(examples)
        description["files"] = sorted(file.name for file in scratch.iterdir())
        (scratch / _DESCRIPTION).write_text(json.dumps(description) + "\n", encoding="utf-8")
        _move(scratch, target)
    return Path(directory)


def _require_replaceable(directory: Path) -> None:
    if not directory.exists():
        return
    if not directory.is_dir() or any(directory.iterdir()) and not (directory / _DESCRIPTION).is_file():
        raise InvalidInput(f"{directory} exists and is not an earlier export; name a new directory")


def _move(scratch: Path, target: Path) -> None:
    """Replaces the files of an earlier export, and leaves any others."""
    target.mkdir(exist_ok=True)
    with suppress(FileNotFoundError, ValueError):
        earlier = json.loads((target / _DESCRIPTION).read_bytes()).get("files", [])
        for file in target.iterdir():
            if file.name in earlier:
                file.unlink()
    for file in scratch.iterdir():
        file.replace(target / file.name)
