"""Run, train and export PyTorch models on an Idlemesh mesh.

The package is a thin client of meshctl, whose home directory holds your key and names your mesh. Without a mesh, jobs
run on this machine. PyTorch is needed only to trace a module.
"""

from ._errors import (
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
from ._export import export
from ._jobs import Job, JobStatus, Quote, TaskStatus, balance, jobs, ledger, quote, submit
from ._loop import loop
from ._map import Results, map
from ._options import JobOptions
from ._run import Run
from ._sweep import sweep
from ._train import train

__all__ = [
    "Error",
    "InsufficientFunds",
    "InvalidInput",
    "Job",
    "JobFailed",
    "JobOptions",
    "JobStatus",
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
    "balance",
    "export",
    "jobs",
    "ledger",
    "loop",
    "map",
    "quote",
    "submit",
    "sweep",
    "train",
]
