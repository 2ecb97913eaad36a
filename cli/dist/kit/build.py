"""Builds the GPU kit, which docs/internals/gpu-kit.md describes: build.py [DIRECTORY]

Without an argument it writes dist/kit.tar.xz. With one, it writes the kit's files to that new directory instead.
"""

import ast
import lzma
import os
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
MAX_BYTES = 35_000_000
# A borrowed machine has its own Python, which may be older than the package requires.
OLDEST_PYTHON = (3, 12)
MODULES = ("arrays", "generate", "onnx", "render", "tensors", "train")
SIMULATIONS = "wasm-examples/kernels/testdata/simulations"
SCRIPTS = (
    *(f"cli/dist/kit/{name}.py" for name in ("kit", "runner", "steps", "move", "training")),
    "wasm-examples/arrays/testdata/peers.py",
    f"{SIMULATIONS}/twins/hotspot.py",
)
# The harness for meshes keeps its path, from which it derives the root.
HARNESS = "cli/python/tests/processes.py"
# The modules repeat the Go runtime, which only a large dictionary finds. Preset 6 would take minutes.
FILTERS = [{"id": lzma.FILTER_X86}, {"id": lzma.FILTER_LZMA2, "preset": 1, "dict_size": 32 << 20}]


def backport(source: str) -> str:
    """Returns a module in the syntax of OLDEST_PYTHON. Its lines keep their numbers if it has a docstring."""
    source = re.sub(r"(?m)^(\s*except )([\w.]+(?:, [\w.]+)+):", r"\1(\2):", source)
    source = re.sub(r"(?m)^_OLDEST_PYTHON = .*", f"_OLDEST_PYTHON = {OLDEST_PYTHON}", source)
    tree = ast.parse(source, feature_version=OLDEST_PYTHON)
    lazy_annotations = "from __future__ import annotations"
    if ast.get_docstring(tree) is None:
        return f"{lazy_annotations}\n{source}"
    lines = source.split("\n")
    lines[(tree.body[0].end_lineno or 1) - 1] += f"; {lazy_annotations}"
    return "\n".join(lines)


def write_python(kit: Path) -> None:
    shutil.copytree(ROOT / "cli/python/idlemesh", kit / "idlemesh", ignore=lambda *_: ["__pycache__"])
    for script in SCRIPTS:
        shutil.copy(ROOT / script, kit)
    (kit / HARNESS).parent.mkdir(parents=True)
    shutil.copy(ROOT / HARNESS, kit / HARNESS)
    for path in kit.rglob("*.py"):
        path.write_text(backport(path.read_text("utf-8")), "utf-8")


def write_programs(kit: Path) -> None:
    """Builds meshctl for this machine's platform, and puts its modules where a release has them."""
    meshctl, modules = kit / "bin/meshctl", kit / "share/meshctl"
    commit = subprocess.check_output(["git", "describe", "--always", "--dirty", "--exclude=*"], cwd=ROOT, text=True)
    release = f"{go('list', '-m')}/cli/internal/localnode.release"
    flags = f"-ldflags=-s -w -X {release}=0.0.0+kit -X {release}Commit={commit.strip()}"
    go("build", "-trimpath", flags, "-o", str(meshctl), "./cli/meshctl")
    modules.mkdir(parents=True)
    with tempfile.TemporaryDirectory() as home:
        # Signing is the one command that builds a single module with its kernels, and writes it to a file.
        sign = [str(meshctl), f"--home={home}", "module", "sign"]
        for source in *MODULES, f"./{SIMULATIONS}/hotspot":
            target = modules / f"{Path(source).name}.wasm"
            subprocess.run([*sign, source, target], cwd=ROOT, check=True, stdout=subprocess.DEVNULL)


def go(*arguments: str) -> str:
    environment = os.environ | {"CGO_ENABLED": "1"}  # Only a build with cgo can load a GPU's driver.
    return subprocess.check_output(["go", *arguments], cwd=ROOT, env=environment, text=True).strip()


def write_kit(kit: Path) -> None:
    kit.mkdir(parents=True)
    write_python(kit)
    write_programs(kit)


def pack(kit: Path, archive: Path) -> None:
    with lzma.open(archive, "wb", filters=FILTERS) as packed, tarfile.open(fileobj=packed, mode="w|") as tar:
        tar.add(kit, "kit")


def main() -> None:
    if len(sys.argv) > 1:
        write_kit(Path(sys.argv[1]).resolve())
        return
    archive = ROOT / "dist/kit.tar.xz"
    archive.parent.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory() as scratch:
        write_kit(Path(scratch, "kit"))
        pack(Path(scratch, "kit"), archive)
    size = archive.stat().st_size
    print(f"{archive.relative_to(ROOT)}  {size / 1e6:.1f} MB")
    if size > MAX_BYTES:
        sys.exit(f"the kit exceeds {MAX_BYTES / 1e6:.0f} MB; leave out a module")


if __name__ == "__main__":
    main()
