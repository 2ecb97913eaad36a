"""A build backend (PEP 517) that has cli/dist build the wheel from a clone."""

import shutil
import subprocess
from pathlib import Path
from typing import Any


def build_wheel(wheel_directory: str, config_settings: Any = None, metadata_directory: str | None = None) -> str:
    """Builds the wheel for this machine, and returns its file name."""
    if shutil.which("go") is None:
        raise SystemExit("building idlemesh from source needs Go; install it, or install a released wheel")
    command = ["go", "run", ".", "wheel", str(Path(wheel_directory).resolve())]
    dist = Path(__file__).resolve().parent.parent / "dist"
    return subprocess.run(command, cwd=dist, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def build_sdist(sdist_directory: str, config_settings: Any = None) -> str:
    """Fails, because the source is the whole repository."""
    raise SystemExit("idlemesh has no source distribution; install from a clone or a git URL")
