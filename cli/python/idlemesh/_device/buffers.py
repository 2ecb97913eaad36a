"""What the client knows about the device's memory, and about the calls that are queued on it."""

import weakref
from dataclasses import dataclass
from enum import Enum, auto
from typing import NamedTuple

import torch

from .._base.errors import Error
from .._base.source import Location
from .._capture.placeholder import Layout
from .signatures import DeviceSignature, Reinterpreted


class Owner:
    """A token that all of the script's tensors on one buffer share.

    Nothing else holds a strong reference to it, so once it is freed, the script can no longer reach the buffer.
    """

    __slots__ = ("__weakref__", "epsilon")
    epsilon: float
    """The epsilon of the layer norm whose mean the buffer holds. Other buffers lack this attribute."""


class Zeros(Enum):
    """The upload of a buffer that starts as zeros, which the device makes itself."""

    ZEROS = auto()


class Weight(NamedTuple):
    """The upload of a buffer whose elements are among the job's inputs."""

    name: str
    is_frozen: bool
    elements: torch.Tensor


class Buffer:
    """One allocation on the device, which a tensor shares with its views."""

    __slots__ = (
        *("device", "failure", "id", "is_parameter", "is_used", "is_written", "last_known"),
        *("layout", "loan", "mirror", "owner", "upload"),
    )

    def __init__(self, id: int | None, layout: Layout, owner: Owner, device: torch.device) -> None:
        self.device = device
        """The device that the script has named, as CPU or GPU of names.py."""
        self.id = id
        """The tensor's ID in the service. It is None for a copy of a host tensor, which travels with its graph."""
        self.layout = layout
        self.failure: Error | None = None
        """The error for a use of the buffer, if it is spoiled; see damage.py."""
        self.owner = weakref.ref(owner)
        self.mirror: torch.Tensor | None = None
        """The elements as of the end of the queue, if the client has them."""
        self.loan: torch.Tensor | None = None
        """A copy of the mirror that arrays, storages or host tensors share. The two are kept equal while those live."""
        self.last_known: torch.Tensor | None = None
        """The elements that the tensor had when it moved to the device. A trainer gets them back if the mesh fails."""
        self.upload: torch.Tensor | Weight | Zeros | None = None
        """The elements as of the start of the queue, if the device lacks them."""
        self.is_used = True
        """Whether a queued call has ever made or read the buffer. Until then, the client can work on it alone."""
        self.is_parameter = False
        self.is_written = False
        """Whether a queued call has ever overwritten it."""


Path = tuple[DeviceSignature, int, "Path | None"]
"""Says how a view was made from a whole buffer.

It has the signature of the last call, the view's position among that call's results, and the path of its operand.
"""


class Value:
    """A whole buffer, or a view of another value. A view is queued only with the first call that reads it."""

    __slots__ = ("buffer", "key", "layout", "parent", "path")

    def __init__(self, buffer: Buffer, layout: Layout, parent: "Value | None" = None, path: Path | None = None) -> None:
        self.buffer = buffer
        self.layout = layout
        self.parent = parent
        self.path = path
        self.key: Layout | Reinterpreted = layout
        """The part of a signature that the value contributes as an operand."""
        if parent is not None and (layout.dtype is not buffer.layout.dtype or parent.key is not parent.layout):
            self.key = Reinterpreted(layout)

    def root(self) -> "Value":
        return self if self.parent is None else self.parent.root()

    def of(self, whole: "Value") -> "Value":
        """Returns the value that is to another buffer, of the same layout, what this value is to its own buffer."""
        return whole if self.parent is None else Value(whole.buffer, self.layout, self.parent.of(whole), self.path)

    def within(self, whole: torch.Tensor) -> torch.Tensor:
        """Applies this view to a host tensor that has the buffer's layout."""
        shape, stride, offset, dtype = self.layout
        start = (int(whole.storage_offset()) - self.buffer.layout.offset) * whole.element_size() // dtype.itemsize
        return torch.empty(0, dtype=dtype).set_(whole.untyped_storage(), start + offset, shape, stride)


@dataclass(slots=True, eq=False)
class Entry:
    """A queued call."""

    signature: DeviceSignature
    operands: list[Value]
    results: list[Value]
    """The tensors that the call creates."""
    scalars: list[float]
    seed: int | None
    """The seed of the call's random numbers, or None if it draws none."""
    location: Location
