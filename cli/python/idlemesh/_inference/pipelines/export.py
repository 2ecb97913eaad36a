"""Writes a pipeline with a script for each of its settings. See gpu/model/internal/imagegen for the reader."""

import inspect
import itertools
import logging
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import torch

from ..._base.errors import InvalidInput, Unsupported, warn
from ..._base.progress import progress_bar
from ..._base.tree import Array
from ..._capture.placeholder import refuse
from ..._format.precision import Precision
from .glue import Fill, GlueRecorder
from .prompts import CHANGED_PROMPT, MASK, NEGATIVE_PROMPT, PROMPT, TOKENS, UNPADDED, Texts
from .scripts import Pool, Ranges, ScriptedProgram, Step, encode_script
from .segments import Piece
from .tracing import PipelineTracer

_NOISE = "noise"  # This is the Fill.kind of a request's noise.
_USUAL_STEPS = 50
_MAX_SIDE = 4096
# A request may choose any guidance scale, so the pipeline is traced with a *marker*: an odd number that can be found
# again in the script's data. Pipelines turn classifier-free guidance on for scales above 1, so there is one marker for
# those (True) and one for the others (False). No schedule has these numbers, and they are exact in 16 bits.
_MARKERS = {True: 201 * 2.0**7, False: 201 * 2.0**-20}
_PROBES = {True: (1.25, 7.5), False: (0.0, 1.0)}
_PER_REQUEST = ("generator", "latents", "image", "num_images_per_prompt", "timesteps", "sigmas")


def _is_marker(values: Array) -> Array:
    """Returns which elements of some data are a marker. Only floats count, because a token may have the same number."""
    markers = list(_MARKERS.values()) if values.dtype == np.float32 else []
    return np.isin(values, markers)


class _Settings(NamedTuple):
    """What decides a script. A size of None is the pipeline's own."""

    size: tuple[int, int] | None
    steps: int
    guidance: float
    negative: bool = False


@dataclass
class _Schedule:
    """The steps for some settings."""

    settings: _Settings
    size: tuple[int, int]
    steps: list[Step]
    noise: list[int]

    def texts(self) -> list[int]:
        pieces = (piece for step in self.steps for piece in step.data if isinstance(piece, Fill))
        return sorted({piece.index for piece in pieces if piece.kind in (TOKENS, MASK)})

    def contents(self, guidance: float) -> list[Any]:
        """Returns a value that is equal for schedules that compute the same, with a scale in place of a marker."""

        def content(piece: Piece) -> Any:
            if isinstance(piece, Fill):
                return piece
            return np.where(_is_marker(piece), np.float32(guidance), piece).tobytes()

        return [(step.graph, list(map(content, step.data))) for step in self.steps]


class PipelineExport:
    """Traces a pipeline for every size and number of steps that it will serve."""

    def __init__(
        self,
        pipeline: Any,
        directory: Path,
        arguments: Mapping[str, Any],
        compare: bool,
        precision: Precision,
        data_file: str,
    ) -> None:
        parameters = inspect.signature(pipeline.__call__).parameters
        if "prompt" not in parameters or "num_inference_steps" not in parameters:
            raise Unsupported(f"only text-to-image pipelines can be exported, which {type(pipeline).__name__} is not")
        for name in arguments.keys() & set(_PER_REQUEST):
            raise InvalidInput(f"an export cannot have the argument {name}; omit it, or use map")
        defaults = {name: parameter.default for name, parameter in parameters.items()} | dict(arguments)
        self._parameters = parameters
        self._arguments = arguments
        self._directory = directory
        self._default = _Settings(None, defaults["num_inference_steps"], float(defaults.get("guidance_scale") or 0))
        self._tracer = PipelineTracer(pipeline, compare)
        self._texts = Texts(pipeline)
        self._program = ScriptedProgram(directory, self._tracer.weights, precision, data_file)

    def write(self, sizes: Sequence[str] | None, steps: Iterable[int] | None) -> dict[str, Any]:
        """Writes all files but the description, which it returns."""
        chosen: list[tuple[int, int] | None] = list(dict.fromkeys(map(_parse_size, sizes))) if sizes else [None]
        counts = sorted(set(range(1, max(_USUAL_STEPS, self._default.steps) + 1) if steps is None else steps))
        if not counts or counts[0] < 1:
            raise InvalidInput("steps must list positive numbers, such as range(1, 9)")
        if self._default.steps not in counts:
            self._default = self._default._replace(steps=counts[-1])
        self._default = self._default._replace(size=chosen[0])
        with _quiet():
            guidances = self._guidances()
            modes = [(scale, negative) for scale in guidances for negative in self._negatives(scale)]
            schedules = self._trace_all(chosen, counts, modes, is_strict=steps is not None)
        self._program.save()
        self._texts.save(self._directory)
        return {
            "sizes": list(dict.fromkeys("{}x{}".format(*schedule.size) for schedule in schedules)),
            "steps": sorted({schedule.settings.steps for schedule in schedules}),
            "default_steps": self._default.steps,
            "default_guidance": self._default.guidance,
            "fixed_guidance": len(guidances) == 1,
            "safety_checker": self._tracer.has_safety_checker,
            "texts": [text._asdict() for text in self._texts.all],
            "schedules": self._write_scripts(schedules),
        }

    def _guidances(self) -> list[float]:
        """Returns the guidance scales at which to trace.

        Those are both markers if the pipeline uses its scale as it is. If it computes with the scale in Python, the
        marker is lost, and the export has only the default scale.
        """
        if "guidance_scale" not in self._parameters:
            return [self._default.guidance]
        marked = {guided: self._trace(self._default._replace(guidance=scale)) for guided, scale in _MARKERS.items()}
        for guided, scales in _PROBES.items():
            for scale in scales:
                probe = self._trace(self._default._replace(guidance=scale))
                if marked[guided].contents(scale) != probe.contents(scale):
                    warn(f"the export has only the guidance scale {self._default.guidance:g}; its example sets that")
                    return [self._default.guidance]
        has_no_effect = marked[True].contents(2) == marked[False].contents(1)
        return [self._default.guidance] if has_no_effect else list(_MARKERS.values())

    def _negatives(self, guidance: float) -> list[bool]:
        """Returns the values of _Settings.negative to trace at a guidance scale.

        True is among them if it has an effect.
        """
        if "negative_prompt" not in self._parameters:
            return [False]
        texts = self._trace(self._default._replace(guidance=guidance, negative=True)).texts()
        return [False, True] if any(self._texts.all[i].negative for i in texts) else [False]

    def _trace_all(
        self,
        sizes: Sequence[tuple[int, int] | None],
        counts: Sequence[int],
        modes: Sequence[tuple[float, bool]],
        is_strict: bool,
    ) -> list[_Schedule]:
        """Traces every combination of settings. Unless is_strict, it skips step counts that the scheduler refuses."""
        schedules = []
        with progress_bar(True, desc="tracing", total=sum(counts), unit="step", leave=False) as bar:
            for count in counts:
                combinations = itertools.product(sizes, modes)
                try:
                    schedules += [self._trace(_Settings(size, count, *mode)) for size, mode in combinations]
                except (ValueError, IndexError) as e:
                    if is_strict or count == self._default.steps:
                        raise InvalidInput(f"the pipeline cannot take {count} steps at each size: {e}") from e
                bar.update(count)
        return schedules

    def _trace(self, settings: _Settings) -> _Schedule:
        """Traces the pipeline with some settings, and adds its steps to the program. Noise is left to each request."""
        noise: list[int] = []

        def adapt(pipeline: Any, glue: GlueRecorder) -> None:
            def draw(op: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> torch.Tensor:
                if op.overloadpacket.__name__ not in ("randn", "randn_like"):
                    refuse(f"an export can draw only normal noise, but {op.overloadpacket} is used")
                like = op(*args, **kwargs)
                noise.append(like.numel())
                return glue.add_fill(Fill(_NOISE, len(noise) - 1, like.numel()), like.shape, like.dtype)

            glue.draw = draw
            self._texts.intercept(pipeline, glue)

        with torch.random.fork_rng(devices=[]):
            call = self._tracer.call(self._arguments_for(settings), adapt)
        _, height, width, channels = call.shape
        if channels != 3 or settings.size not in (None, (width, height)):
            raise InvalidInput(f"the pipeline returns {width}x{height} pixels with {channels} channels for this size")
        schedule = _Schedule(settings, (width, height), self._program.add(call), noise)
        self._check_texts(schedule)
        return schedule

    def _arguments_for(self, settings: _Settings) -> dict[str, Any]:
        arguments = {**self._arguments, "prompt": PROMPT, "num_inference_steps": settings.steps}
        if "guidance_scale" in self._parameters:
            arguments["guidance_scale"] = settings.guidance
        if settings.size:
            arguments["width"], arguments["height"] = settings.size
        if settings.negative:
            arguments["negative_prompt"] = NEGATIVE_PROMPT
        return arguments

    def _check_texts(self, schedule: _Schedule) -> None:
        pieces = (piece for step in schedule.steps for piece in step.data)
        if any(isinstance(piece, Fill) and piece.kind == UNPADDED for piece in pieces):
            raise Unsupported("an export needs prompts of a fixed length, but this pipeline does not pad them; use map")
        if all(self._texts.all[i].negative for i in schedule.texts()):
            raise Unsupported(CHANGED_PROMPT)

    def _write_scripts(self, schedules: Sequence[_Schedule]) -> list[dict[str, Any]]:
        """Writes the schedules to scripts.npy and their constants to data.npy, and returns a description of each."""
        constants, scripts = Pool(np.float32), Pool(np.int64)
        for schedule in schedules:  # The data of a request follows all constants, so those are placed first.
            encode_script(schedule.steps, _Placement(schedule, self._texts, constants).place)
        described = []
        for schedule in schedules:
            script = encode_script(schedule.steps, _Placement(schedule, self._texts, constants).place)
            width, height = schedule.size
            _, steps, guidance, negative = schedule.settings
            settings = {"width": width, "height": height, "steps": steps, "guided": guidance > 1, "negative": negative}
            data = {"script": scripts.add(script), "texts": schedule.texts(), "noise": schedule.noise}
            described.append(settings | data)
        np.save(self._directory / "scripts.npy", scripts.vector(), allow_pickle=False)
        np.save(self._directory / "data.npy", constants.vector(), allow_pickle=False)
        return described


class _Placement:
    """Tells where the pieces of a schedule are in the data of a request."""

    def __init__(self, schedule: _Schedule, texts: Texts, constants: Pool) -> None:
        self._constants, self._guidance = constants, constants.length
        lengths = {(kind, i): texts.all[i].length for i in schedule.texts() for kind in (TOKENS, MASK)}
        lengths |= {(_NOISE, i): count for i, count in enumerate(schedule.noise)}
        self._starts = dict(zip(lengths, itertools.accumulate(lengths.values(), initial=self._guidance + 1)))

    def place(self, piece: Piece) -> Ranges:
        if isinstance(piece, Fill):
            return [(self._starts[piece.kind, piece.index], piece.count)]
        return self._place_array(piece)

    def _place_array(self, values: Array) -> Iterator[tuple[int, int]]:
        start = 0
        for marker in np.flatnonzero(_is_marker(values)).tolist():
            yield self._constants.add(values[start:marker])
            yield self._guidance, 1
            start = marker + 1
        yield self._constants.add(values[start:])


def _parse_size(size: str) -> tuple[int, int]:
    match = re.fullmatch(r"([1-9]\d*)x([1-9]\d*)", str(size))
    if not match or max(map(int, match.groups())) > _MAX_SIDE:
        raise InvalidInput(f"sizes must be a list such as ['1024x768'], with at most {_MAX_SIDE} pixels a side")
    return int(match[1]), int(match[2])


@contextmanager
def _quiet() -> Iterator[None]:
    """Silences the warnings of diffusers, which would describe the markers, once for each script."""
    logger = logging.getLogger("diffusers")
    level = logger.level
    logger.setLevel(logging.ERROR)
    try:
        yield
    finally:
        logger.setLevel(level)
