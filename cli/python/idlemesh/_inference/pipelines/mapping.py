"""Converts between the items and images of map, and a job's files."""

import math
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import numpy as np
import torch

from ..._base.errors import InvalidInput, warn
from ..._base.tree import Array
from ..._compile.weight_files import WeightFiles
from ..._format.contract import DATA_INPUT, SCRIPT_INPUT
from ..._format.precision import Precision
from ..model import PreparedBatch
from .scripts import FLAGS, IMAGES, Pool, ScriptedProgram, encode_script
from .tracing import PipelineTracer


class TracedPipeline:
    """Adapts a diffusers pipeline to the protocol Model. The hint for an item is its number of images."""

    def __init__(
        self, pipeline: Any, directory: Path, compare: bool, precision: Precision, trace_every_step: bool
    ) -> None:
        self._tracer = PipelineTracer(pipeline, compare, trace_every_step)
        files = WeightFiles(lambda: (x for x in vars(pipeline).values() if isinstance(x, torch.nn.Module)))
        self._program = ScriptedProgram(directory, self._tracer.weights, precision, files=files)
        self.locations = self._program.locations

    def prepare(self, batch: Any) -> PreparedBatch:
        if not isinstance(batch, (str, Mapping)):
            raise InvalidInput(f"an item for a pipeline is a prompt or a dict of arguments, not {type(batch).__name__}")
        call = self._tracer.call({"prompt": batch} if isinstance(batch, str) else batch)
        data = Pool(np.float32)
        script = encode_script(self._program.add(call), lambda piece: [data.add(np.asarray(piece))])
        return PreparedBatch({SCRIPT_INPUT: script, DATA_INPUT: data.vector()}, call.shape[0], math.prod(call.shape))

    def is_full(self) -> bool:
        return self._program.is_full()

    def file(self) -> Path:
        self._tracer.audit()
        return self._program.save()

    def restore(self, outputs: Mapping[str, Array], hint: Any) -> Any:
        from PIL import Image

        images = [Image.fromarray(x[..., 0] if x.shape[-1] == 1 else x) for x in outputs[IMAGES]]
        for image, is_flagged in zip(images, outputs[FLAGS]):
            if is_flagged:
                image.info["nsfw_content_detected"] = True
                warn("the pipeline's safety checker has replaced an image by a black one")
        return images[0] if hint == 1 else images
