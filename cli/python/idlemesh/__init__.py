"""Run and train PyTorch models on an Idlemesh mesh.

The package is a thin client of meshctl, whose home directory holds your key and names your mesh. Without a mesh, jobs
run on this machine. PyTorch is needed only to trace a module.
"""

from ._errors import (
    Error,
    InsufficientFunds,
    InvalidInput,
    JobFailed,
    NoProvider,
    NotFound,
    PermissionDenied,
    TimedOut,
    Unsupported,
    VerificationFailed,
)
from ._jobs import Job, Quote, balance, jobs, ledger, quote, submit
from ._map import Results, map
from ._sweep import sweep
from ._train import Run, train

__all__ = [
    "Error",
    "InsufficientFunds",
    "InvalidInput",
    "Job",
    "JobFailed",
    "NoProvider",
    "NotFound",
    "PermissionDenied",
    "Quote",
    "Results",
    "Run",
    "TimedOut",
    "Unsupported",
    "VerificationFailed",
    "balance",
    "jobs",
    "ledger",
    "map",
    "quote",
    "submit",
    "sweep",
    "train",
]
