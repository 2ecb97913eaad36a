"""Runs at the start of each Python interpreter that a script has started, because this folder is on its PYTHONPATH.

That may be any Python, so this file imports the package only when the process is about to import PyTorch.
"""

import importlib.machinery
import importlib.util
import os
import sys

_FOLDER = os.path.dirname(os.path.abspath(__file__))
_ROOT = os.path.dirname(os.path.dirname(os.path.dirname(_FOLDER)))
_NEEDED = ("numpy", "torch", "tqdm")
_OLDEST_PYTHON = (3, 14)
# A module cannot be patched while it is importing PyTorch, so each library that has a patch counts too.
_LIBRARIES = {
    *("accelerate", "bitsandbytes", "diffusers", "liger_kernel", "lightning", "lightning_fabric", "peft"),
    *("pytorch_lightning", "sentence_transformers", "torch", "transformers"),
}


class _Adopter:
    """A finder of modules that makes the process adopt the script's devices before it imports PyTorch."""

    adopts_devices = True

    def find_spec(self, name: str, *_: object) -> "importlib.machinery.ModuleSpec | None":
        if name not in _LIBRARIES:
            return None
        sys.meta_path.remove(self)
        if all(map(importlib.util.find_spec, _NEEDED)):
            _import_package()
            importlib.import_module("idlemesh._frameworks.children").adopt()
        return importlib.util.find_spec(name)


def _import_package() -> None:
    """Imports the script's copy of the package alone, because those beside it may be built for another Python."""
    spec = importlib.machinery.PathFinder.find_spec("idlemesh", [_ROOT])
    if "idlemesh" not in sys.modules and spec is not None and spec.loader is not None:
        sys.modules["idlemesh"] = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(sys.modules["idlemesh"])


def _run_hidden() -> None:
    """Runs the sitecustomize that this one hides, if there is one."""
    spec = importlib.machinery.PathFinder.find_spec("sitecustomize")
    if spec is not None and spec.loader is not None:
        sys.modules["sitecustomize"] = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(sys.modules["sitecustomize"])


if sys.version_info >= _OLDEST_PYTHON:
    sys.meta_path.insert(0, _Adopter())
sys.path[:] = [entry for entry in sys.path if os.path.abspath(entry) != _FOLDER]
if globals().get("HIDES_OTHER", True):
    _run_hidden()
