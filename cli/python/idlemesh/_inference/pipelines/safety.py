"""Runs Stable Diffusion's safety checker on the mesh, although diffusers prepares its input with PIL."""

from typing import Any

import numpy as np
import torch
from torch import Tensor

from ..._base.errors import Unsupported

_WHITE = 255


class SafetyCheck(torch.nn.Module):
    """Tells for each image, with values from -1 to 1, whether a pipeline's safety checker flags it."""

    def __init__(self, pipeline: Any) -> None:
        super().__init__()
        self.checker = pipeline.safety_checker
        if not hasattr(self.checker, "forward_onnx") or not hasattr(pipeline, "run_safety_checker"):
            raise Unsupported(
                f"the mesh cannot run the safety checker {type(self.checker).__name__}; to generate images without "
                "one, load the pipeline with safety_checker=None"
            )
        extractor = pipeline.feature_extractor
        self.shortest_edge, self.resample = extractor.size["shortest_edge"], int(extractor.resample)
        self.crop = extractor.crop_size["height"], extractor.crop_size["width"]
        self.mean, self.std = tuple(extractor.image_mean), tuple(extractor.image_std)

    def forward(self, images: Tensor) -> Any:
        pixels = _rounded((images.float() / 2 + 0.5) * _WHITE)
        height, width = pixels.shape[-2:]
        shorter = min(height, width)
        # PIL resizes the rows first, and rounds after each pass.
        pixels = _rounded(pixels @ self._resizing(width, self.shortest_edge * width // shorter, self.crop[1]))
        pixels = _rounded(self._resizing(height, self.shortest_edge * height // shorter, self.crop[0]).T @ pixels)
        mean, std = (torch.tensor(values)[:, None, None] for values in (self.mean, self.std))
        normalized = (pixels / _WHITE - mean) / std
        return self.checker.forward_onnx(normalized.to(self.checker.dtype), torch.zeros(len(images)))[1]

    def _resizing(self, length: int, resized: int, cropped: int) -> Tensor:
        """Returns the matrix that resizes a row of pixels as PIL does, and keeps its middle."""
        from PIL import Image

        weights = np.array(Image.fromarray(np.eye(length, dtype=np.float32)).resize((resized, length), self.resample))
        start = (resized - cropped) // 2
        return torch.from_numpy(weights[:, start : start + cropped].copy())


def _rounded(pixels: Tensor) -> Tensor:
    return pixels.clamp(0, _WHITE).round()
