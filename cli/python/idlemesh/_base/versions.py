"""The versions of PyTorch with which the package works."""

import re

from .errors import Unsupported, warn

OLDEST = (2, 9)  # This is the first release for Python 3.14.
NEWEST = (2, 16)


def check_torch() -> None:
    """Refuses a PyTorch that is too old, and warns of one that is newer than any tested.

    It must run before the modules that trace are imported, because an old version lacks what they import.
    """
    try:
        import torch
    except ImportError:
        raise Unsupported("tracing needs PyTorch; install it with: pip install torch") from None
    version = tuple(int(number) for number in re.findall(r"\d+", torch.__version__)[:2])
    if version < OLDEST:
        raise Unsupported(f"PyTorch {torch.__version__} is too old; install {OLDEST[0]}.{OLDEST[1]} or newer")
    if version > NEWEST:
        warn(f"PyTorch {torch.__version__} is newer than {NEWEST[0]}.{NEWEST[1]}, the newest version that is tested")
