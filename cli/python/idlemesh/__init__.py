"""Run, train and export PyTorch models on an Idlemesh mesh.

The package compiles PyTorch code to graphs, and submits those through meshctl, whose home directory holds your key and
names your mesh. Without a mesh, jobs run on this machine. PyTorch is needed only to trace a module.
"""

from ._base.cache import clear_cache
from ._base.errors import (
    Error,
    InsufficientFunds,
    InvalidInput,
    JobFailed,
    NoProvider,
    NotFinite,
    NotFound,
    PermissionDenied,
    StillRunning,
    TimedOut,
    Unsupported,
    VerificationFailed,
)
from ._base.options import JobOptions
from ._client.jobs import Job, JobStatus, Quote, TaskStatus, balance, jobs, ledger, quote, submit
from ._frameworks.attach import attach
from ._frameworks.attach import load_ipython_extension as load_ipython_extension
from ._frameworks.attachment import Attachment
from ._inference.export import export
from ._inference.generate import generate
from ._inference.map import Results, map
from ._training.loop import loop
from ._training.run import KeptCheckpoint, Run
from ._training.sweep import sweep
from ._training.train import train

__all__ = [
    "Attachment",
    "Error",
    "InsufficientFunds",
    "InvalidInput",
    "Job",
    "JobFailed",
    "JobOptions",
    "JobStatus",
    "KeptCheckpoint",
    "NoProvider",
    "NotFinite",
    "NotFound",
    "PermissionDenied",
    "Quote",
    "Results",
    "Run",
    "StillRunning",
    "TaskStatus",
    "TimedOut",
    "Unsupported",
    "VerificationFailed",
    "attach",
    "balance",
    "clear_cache",
    "export",
    "generate",
    "jobs",
    "ledger",
    "loop",
    "map",
    "quote",
    "submit",
    "sweep",
    "train",
]
