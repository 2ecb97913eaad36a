"""Calls a pipeline without computing its networks."""

import copy
import functools
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

import torch

from ..._base.errors import InvalidInput, Unsupported
from ..._base.tree import flatten
from ..._capture.placeholder import is_stale
from ..._capture.recorder import History
from ..weights import Weights
from .components import Component, Trace
from .glue import GlueRecorder, paused, recording
from .safety import SafetyCheck
from .shadows import Shadow, shallow_copy

_WHITE = 255
_MAX_UNTILED_PIXELS = 1 << 20  # Decoding so many at once takes about 4 GB.


@dataclass
class NetworkCall:
    """The call of a network. Its tensors are numbers in the recording of the glue."""

    trace: Trace
    position: int
    """The number of the glue's calls before it."""
    operands: list[int]
    results: list[int]


@dataclass
class PipelineCall:
    """Everything that a pipeline has done for one item."""

    glue: GlueRecorder
    calls: list[NetworkCall] = field(default_factory=list)
    results: list[int] = field(default_factory=list)
    """The numbers of the images, as bytes with the channels last, and of the safety checker's flags."""

    @property
    def shape(self) -> tuple[int, ...]:
        return self.glue.recording.layouts[self.results[0]].shape


class PipelineTracer:
    """Runs a copy of a pipeline, so that the user's own objects stay as they are."""

    def __init__(self, pipeline: Any, compare: bool, trace_every_step: bool = False) -> None:
        self._pipeline, self._compares, self._traces_every_step = pipeline, compare, trace_every_step
        self.weights = Weights(trace_every_step)
        self._networks: dict[str, torch.nn.Module] = {}
        self._components: dict[str, Component] = {}
        self._shadows: dict[str, Shadow] = {}
        self._find_networks()
        self._history = History()
        # These belong to the call in progress.
        self._current: PipelineCall
        self._flags: torch.Tensor | None = None

    @property
    def has_safety_checker(self) -> bool:
        return getattr(self._pipeline, "safety_checker", None) is not None

    def _find_networks(self) -> None:
        """Follows what the user has done to the pipeline since its last call, such as loading a LoRA or a VAE."""
        pipeline = self._pipeline
        if getattr(pipeline, "watermark", None) is not None:
            raise Unsupported("the mesh cannot add a watermark; load the pipeline with add_watermarker=False")
        networks = {name: x for name, x in vars(pipeline).items() if isinstance(x, torch.nn.Module)}
        if self.has_safety_checker:
            networks["safety_checker"] = pipeline.safety_checker
        for name, network in self._networks.items():
            if networks.get(name) is not network:
                self._components.pop(name).traces.audit()
                del self._shadows[name]
        self._networks = networks
        for name, network in networks.items():
            if name not in self._components:
                module = SafetyCheck(pipeline) if name == "safety_checker" else network
                self._components[name] = Component(name, module, self.weights, self._compares, self._traces_every_step)
            if name not in self._shadows or not self._shadows[name].is_current():
                self._shadows[name] = self._shadow_of(name)

    def _shadow_of(self, name: str) -> Shadow:
        shadow = Shadow(self._components[name].module, functools.partial(self._call_network, name))
        if name == "vae":
            _adapt_vae(shadow.module, getattr(self._pipeline, "vae_scale_factor", 1))
            shadow.settle()
        return shadow

    def audit(self) -> None:
        """Refuses the calls so far if a trace or a weight that they have reused was out of date."""
        for component in self._components.values():
            component.traces.audit()
        self.weights.audit()

    def call(
        self, arguments: Mapping[str, Any], adapt: Callable[[Any, GlueRecorder], None] | None = None
    ) -> PipelineCall:
        """Records the pipeline's call with some arguments. A function may first change the copy and the recorder."""
        if arguments.get("output_type", "pil") != "pil":
            raise InvalidInput("the results of a pipeline are PIL images; omit output_type")
        arguments = {name: x.detach().clone() if isinstance(x, torch.Tensor) else x for name, x in arguments.items()}
        self._find_networks()
        pipeline = self._copy()
        glue = GlueRecorder(self._history)
        if adapt:
            adapt(pipeline, glue)
        self._current = PipelineCall(glue)
        self._flags = None
        with recording(glue):
            images = pipeline(**{**arguments, "output_type": "pt", "return_dict": False})[0]
            if not isinstance(images, torch.Tensor) or images.dim() != 4 or not is_stale(images):
                raise Unsupported(f"{type(pipeline).__name__} does not return images with output_type='pt'")
            if self.has_safety_checker and self._flags is None:
                raise Unsupported("the pipeline has not run its safety checker; load it with safety_checker=None")
            pixels = (images.permute(0, 2, 3, 1).float() * _WHITE).round().to(torch.uint8)
            flags = torch.zeros(len(images), dtype=torch.bool) if self._flags is None else self._flags
        self._current.results = [glue.number(pixels), glue.number(flags)]
        return self._current

    def _copy(self) -> Any:
        pipeline = shallow_copy(self._pipeline)
        schedulers = {name: copy.deepcopy(x) for name, x in vars(pipeline).items() if name.endswith("scheduler")}
        networks = {name: shadow.module for name, shadow in self._shadows.items()}
        # A pipeline that offloads its networks has hooks, which would move them again after the call.
        vars(pipeline).update(networks, **schedulers, _progress_bar_config={"disable": True}, _all_hooks=[])
        if self.has_safety_checker:
            checker = networks["safety_checker"].checker
            vars(pipeline).update(safety_checker=checker, run_safety_checker=self._check_safety)
        return pipeline

    def _check_safety(self, images: torch.Tensor, *_: Any) -> tuple[torch.Tensor, None]:
        """Makes flagged images black, as diffusers does."""
        flags = self._flags = self._shadows["safety_checker"].module(images)
        return images.masked_fill(flags[:, None, None, None], -1), None

    def _call_network(self, name: str, module: torch.nn.Module, /, *args: Any, **kwargs: Any) -> Any:
        glue = self._current.glue
        with paused(), self._shadows[name].mirrored():
            trace = self._components[name].trace(module, (args, kwargs))
            operands = [glue.number(torch.as_tensor(x)) for x in flatten((args, kwargs))[0]]
            results = [glue.add_input("variable", i, layout) for i, layout in enumerate(trace.layouts)]
            numbers = [glue.number(result) for result in results]
        self._current.calls.append(NetworkCall(trace, len(glue.recording.calls), operands, numbers))
        return trace.structure.fill(results)


def _adapt_vae(vae: Any, scale: int) -> None:
    """Makes the copy of a VAE decode one image at a time, and a large one in tiles."""
    if getattr(getattr(vae, "config", None), "force_upcast", False):
        vae.register_to_config(force_upcast=False)
    if not hasattr(vae, "tiled_decode"):
        return
    decode, always_tiles = vae.decode, getattr(vae, "use_tiling", False)

    def decode_in_parts(latents: torch.Tensor, *args: Any, **kwargs: Any) -> Any:
        vae.use_tiling = always_tiles or latents.shape[-2] * latents.shape[-1] * scale**2 > _MAX_UNTILED_PIXELS
        try:
            return decode(latents, *args, **kwargs)
        finally:
            vae.use_tiling = always_tiles

    vars(vae).update(
        decode=decode_in_parts,
        use_slicing=True,
        blend_v=functools.partial(_blend, axis=-2),
        blend_h=functools.partial(_blend, axis=-1),
    )


def _blend(before: torch.Tensor, tile: torch.Tensor, extent: int, axis: int) -> torch.Tensor:
    """Fades from the end of one tile into the start of the next, in place. Diffusers has a call for each line."""
    extent = min(before.shape[axis], tile.shape[axis], extent)
    weights = (torch.arange(extent) / extent).view(extent, *[1] * (-1 - axis))
    overlap = tile.narrow(axis, 0, extent)
    overlap.copy_(before.narrow(axis, before.shape[axis] - extent, extent) * (1 - weights) + overlap * weights)
    return tile
