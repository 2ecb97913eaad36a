"""Notices when a model's weights change between batches, and gives each of their values a name of its own.

The user may change a model between two batches of one job, for example by merging a LoRA. A *value* of a weight is its
elements at one time, and the job's model file holds every value that one of its graphs reads.
"""

import zlib
from collections.abc import Hashable, Iterable, Mapping
from dataclasses import dataclass, replace

import torch

from .._base.errors import Unsupported
from .._capture.placeholder import Layout, Placeholder
from .._capture.recording import Recording
from .._capture.state import Variable

_SAMPLES = 16
_INTEGERS = {1: torch.uint8, 2: torch.int16, 4: torch.int32, 8: torch.int64}  # The keys are sizes in bytes.


class Stamp:
    """Tells in microseconds whether a tensor has changed.

    PyTorch does not count a change through .data, which is how peft merges a LoRA, so a few elements are read too.
    """

    def __init__(self, tensor: torch.Tensor) -> None:
        self.tensor = tensor
        self._samples = _samples_of(tensor)  # The view also keeps another tensor from getting the same address.
        self.value = self._read()

    def is_current(self) -> bool:
        return self._read() == self.value

    def _read(self) -> Hashable:
        x = self.tensor
        if self._samples is None:
            return id(x)
        version = 0 if x.is_inference() else x._version
        return id(x), x.data_ptr(), x.shape, x.stride(), version, *self._samples.tolist()


def _samples_of(x: torch.Tensor) -> torch.Tensor | None:
    """Returns a view of evenly spaced elements as integers, so that a NaN equals itself."""
    if isinstance(x, Placeholder) or torch.nn.parameter.is_lazy(x) or x.is_meta or x.is_nested or x.is_quantized:
        return None
    if x.layout is not torch.strided or x.is_complex():
        return None
    span = Layout.of(x).end() - int(x.storage_offset())
    return x.detach().as_strided((span,), (1,))[:: span // _SAMPLES | 1].view(_INTEGERS[x.element_size()])


def _checksum(x: torch.Tensor) -> Hashable:
    elements = x.detach().cpu().contiguous().as_strided((x.numel(),), (1,))
    return x.shape, x.dtype, zlib.crc32(elements.view(torch.uint8).numpy().data)


@dataclass
class _Value:
    """A weight as it was when it was last read in full."""

    name: str
    stamp: Stamp
    checksum: Hashable


class Weights:
    """The values that the weights of a job's graphs have had."""

    def __init__(self, reads_all: bool = False) -> None:
        """With reads_all, every element is read for every recording."""
        self.variables: dict[str, Variable] = {}
        """The variable for each value. The first value of a weight has the weight's own name."""
        self.replaced_bytes = 0
        """The size of the values that are not the first of their weight."""
        self._reads_all = reads_all
        self._latest: dict[str, _Value] = {}  # This has the latest value of each weight, by the weight's name.
        self._values: dict[str, _Value] = {}  # This has every value, by its own name.
        # This has the name of each value, by the weight's name and a checksum.
        self._names: dict[str, dict[Hashable, str]] = {}

    def bind(self, recording: Recording, variables: Mapping[str, Variable]) -> Recording:
        """Returns a copy of a recording that reads the present values of its variables."""
        inputs = [
            x._replace(key=self._name(variables[x.key])) if x.source == "variable" else x for x in recording.inputs
        ]
        return replace(recording, inputs=inputs)

    def _name(self, variable: Variable) -> str:
        """Registers a variable for a weight's present value, and returns its name. Equal values share a name."""
        (tensor,) = variable.originals or []
        latest = self._latest.get(variable.name)
        if latest and latest.stamp.tensor is tensor and latest.stamp.is_current() and not self._reads_all:
            return latest.name
        checksum = _checksum(tensor)
        names = self._names.setdefault(variable.name, {})
        if names and checksum not in names:
            names[checksum] = f"{variable.name} (value {len(names) + 1})"
            self.replaced_bytes += tensor.nbytes
        name = names.setdefault(checksum, variable.name)
        self._latest[variable.name] = self._values[name] = _Value(name, Stamp(tensor), checksum)
        self.variables[name] = replace(variable, name=name)
        return name

    def require_present(self, names: Iterable[str]) -> None:
        """Refuses values that have been overwritten before they could be saved."""
        for value in map(self._values.__getitem__, names):
            is_trusted = value.stamp.is_current() and not self._reads_all
            if not is_trusted and _checksum(value.stamp.tensor) != value.checksum:
                raise Unsupported(f"{value.name} changes in place during the pipeline's call; change it between items")

    def audit(self) -> None:
        """Reads every element, and refuses a weight whose change its stamp has missed."""
        if self._reads_all:
            return
        for name, value in self._latest.items():
            if value.stamp.is_current() and _checksum(value.stamp.tensor) != value.checksum:
                raise Unsupported(
                    f"some elements of {name} were changed through .data or NumPy, at an unknown batch; change the "
                    "tensor itself under torch.no_grad(), or pass trace_every_step=True"
                )
