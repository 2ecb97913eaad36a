"""The stages of the kit and their steps. Each job's receipt must name the device that the step has asked for."""

import hashlib
import importlib.util
import json
import math
import os
import re
import subprocess
import sys
import tempfile
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
from runner import Failure, Runner, Skip, Step, last_line, stop

KIT = Path(__file__).resolve().parent
# The peers use the GPU between our jobs, which a node would otherwise take for its owner's work.
POLICY = 'floor: "0"\ndedicated: true\nown-kernels: true\n'
# A profile has this row if a GPU has left an own kernel to the CPU.
FALLBACK_ROW = "(own kernels that fell back to the CPU)"
LAUNCHER = ("-m", "idlemesh", "--no-hub", "--no-compare", "--max-total=20")
# These are the shape of each array program's input and its -n, at a size that fills a large GPU and at a tiny one.
ARRAYS = {
    "heat": (((4096, 4096), 1000), ((64, 64), 4)),
    "nbody": (((2, 3, 8192), 100), ((2, 3, 64), 4)),
    "kmeans": (((1 << 21, 16), 50), ((512, 16), 4)),
    "filter": (((64, 1 << 18), 100), ((2, 256), 4)),
    "pricing": (((), 400_000_000), ((), 100_000)),
}


def require_backend(receipts: list[dict[str, Any]], device: str) -> None:
    backends = sorted({receipt["device"]["backend"] for receipt in receipts})
    if backends != [device.partition(":")[0]]:
        raise Failure(f"the work was meant for {device}, but the receipts name {backends}")


def require_equal(got: str, want: str) -> str:
    if got != want:
        raise Failure(f"the hash is {got}, and the CPU's is {want}")
    return f"the hash {got} is the CPU's"


def require_same_training(got: dict[str, Any], want: dict[str, Any]) -> str:
    for step, (loss, expected) in enumerate(zip(got["losses"], want["losses"], strict=True), 1):
        if loss != expected:
            raise Failure(f"the loss of step {step} is {loss}, and the CPU's is {expected}")
    return f"{len(got['losses'])} steps; {require_equal(got['hash'], want['hash'])}"


def describe_report(report: str) -> str:
    """Returns the device, the failed checks and the kernel at fault from the Markdown of meshctl doctor --full."""
    facts = re.findall(r"(?m)^- ((?:Device|First differing kernel): .*)", report)
    failed = re.findall(r"(?m)^\| ([^|]+) \| fail \|", report)
    return "; ".join(facts + [f"{check} fails" for check in failed])


def cublas_path() -> str:
    """Returns LD_LIBRARY_PATH with the directories in which PyTorch's wheels have cuBLAS."""
    spec = importlib.util.find_spec("nvidia")
    roots = spec.submodule_search_locations if spec else None
    directories = {str(file.parent) for root in roots or [] for file in Path(root).glob("*/lib/libcublas.so.*")}
    return os.pathsep.join([*filter(None, [os.environ.get("LD_LIBRARY_PATH")]), *sorted(directories)])


class Steps:
    STAGES = ("exactness", "kernels", "finetuning", "pretraining")

    def __init__(self, runner: Runner, device: str, is_small: bool) -> None:
        self.runner = runner
        self.device = device
        self.is_small = is_small
        self.is_cuda = device.startswith("cuda:")
        self.meshctl = str(KIT / "bin/meshctl")
        self.nodes: dict[str, subprocess.Popen[bytes]] = {}
        self.hashes: dict[str, str] = {}
        self.trained: dict[str, Any] = {}
        self.policy = runner.work / "policy.yaml"
        self.policy.write_text(POLICY)
        python_path = os.pathsep.join([str(KIT), *filter(None, [os.environ.get("PYTHONPATH")])])
        runner.environment |= {"IDLEMESH_MESHCTL": self.meshctl, "PYTHONPATH": python_path, "HF_HUB_OFFLINE": "1"}

    def of(self, stage: str) -> list[Step]:
        """Returns a stage's steps, the most telling first."""
        modules = "render", "hotspot", "arrays"
        if stage == "exactness":
            steps = [Step("doctor", 270, self.doctor)]
            steps += [Step(name, 90, partial(self.same_bytes, name)) for name in modules]
            steps += [Step("training", 120, self.same_training), Step("moved", 120, self.moved_training)]
            if self.device == "cuda:0":
                steps += [Step(f"default-{name}", 60, partial(self.default_flags, name)) for name in modules]
            return steps
        if stage == "kernels":
            steps = [Step("cublas", 150, self.beside_cublas), Step("bench", 60, self.bench)]
            steps += [Step(name, 75, partial(self.beside_cupy, name)) for name in ARRAYS]
            return [*steps, Step("hotspot", 60, self.beside_numba), Step("render", 60, self.large_picture)]
        cases = ["bert-bf16", "lora-bf16", "bert-float32"] if stage == "finetuning" else ["gpt2-bf16", "resnet-bf16"]
        return [Step(case, 220, partial(self.beside_pytorch, case)) for case in cases]

    def doctor(self) -> str:
        command = [self.meshctl, "doctor", "--full", f"--device={self.device}", *(["--short"] if self.is_small else [])]
        report, why = self.runner.try_run(command)
        self.runner.append("reports.md", report)
        if why:
            raise Failure(f"{describe_report(report)}; {why}")
        return describe_report(report)

    def home(self, name: str) -> Path:
        """Returns the home of the single node "device" or "reference", which it starts unless that is running."""
        home = self.runner.work / name
        if name not in self.nodes or self.nodes[name].poll() is not None:
            device = self.device if name == "device" else "cpu"
            if device == "cpu":  # A new node would otherwise keep every core busy for four seconds.
                self.runner.run([self.meshctl, f"--home={home}", "bench", "--device=cpu", "--time=100ms"])
            command = [self.meshctl, f"--home={home}", "node", "run", f"--device={device}", "--slots=2"]
            # With --idle it counts as the home's background node, so that no command starts another on any device.
            command += [f"--policy={self.policy}", "--idle=1h"]
            self.nodes[name] = self.runner.serve(name, command, "for sale")
        return home

    def stop_node(self) -> None:
        """Frees the device for another node."""
        if "device" in self.nodes:
            stop(self.nodes.pop("device"))

    def submit(self, home: Path, device: str, module: list[str], *flags: str) -> tuple[dict[str, Any], Path]:
        """Runs a job, and returns its result in JSON and its only output."""
        out = Path(tempfile.mkdtemp(dir=self.runner.work))
        if "arrays" not in module:
            self.runner.watch = self.require_own_kernels
        command = [self.meshctl, f"--home={home}", "-o", "json", "submit", f"--output-dir={out}", *flags, *module]
        try:
            job = json.loads(self.runner.run(command))
        except Failure:
            self.runner.watch()  # The job can fail before the watch has read the node's reason.
            raise
        require_backend([job["receipt"]], device)
        for row in job["profile"]["kernels"] if "--profile" in flags else []:
            if row["name"] == FALLBACK_ROW:
                raise Failure(f"the device has left {row['calls']} calls of own kernels to the CPU")
        (output,) = [*out.glob("*.png"), *out.glob("*.npy")]
        return job, output

    def require_own_kernels(self) -> None:
        """Ends a step whose node has no own kernels. PoCL has none, because it needs to start a linker."""
        for log in self.runner.work.glob("device-*.log"):
            if match := re.search(r"does not offer own kernels +why (.*)", log.read_text("utf-8", "replace")):
                is_absent = not self.is_cuda and "cannot run own kernels" in match[1]
                raise (Skip if is_absent else Failure)(match[1])

    def write_input(self, name: str, shape: tuple[int, ...]) -> Path:
        """Writes uniform numbers, which are the same on every machine. A scalar is the strike price 100."""
        path = self.runner.work / "inputs" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        np.save(path, np.random.default_rng(0).random(shape, np.float32) if shape else np.float32(100))
        return path

    def module(self, name: str) -> list[str]:
        """Returns the arguments of submit for one of the three modules whose bytes are compared."""
        if name == "render":
            return ["render", "--", "-width=32", "-height=16", "-samples=9"] if self.is_small else ["render"]
        if name == "hotspot":
            power = self.write_input("hotspot/power.npy", (1024, 1024))
            return [f"--input=d={power.parent}", str(KIT / "share/meshctl/hotspot.wasm")]
        bodies = self.write_input("bodies.npy", (2, 3, 64 if self.is_small else 1024))
        return [f"--input=x={bodies}", "arrays", "--", "-steps=2", "nbody"]

    def hash_of(self, home: Path, device: str, name: str, *flags: str) -> str:
        _, output = self.submit(home, device, self.module(name), *flags)
        return hashlib.sha256(output.read_bytes()).hexdigest()[:16]

    def cpu_hash(self, name: str) -> str:
        if name not in self.hashes:
            self.hashes[name] = self.hash_of(self.home("reference"), "cpu", name)
        return self.hashes[name]

    def same_bytes(self, name: str) -> str:
        return require_equal(self.hash_of(self.home("device"), self.device, name, "--profile"), self.cpu_hash(name))

    def default_flags(self, name: str) -> str:
        """Submits as a new user does, with no node, no policy and no choice of a device."""
        self.stop_node()
        return require_equal(self.hash_of(self.runner.work / "default", self.device, name), self.cpu_hash(name))

    def script(self, case: str) -> list[str]:
        return [str(KIT / "training.py"), case, *(["--small"] if self.is_small else [])]

    def train(self, node: str, case: str, **environment: str) -> dict[str, Any]:
        """Runs the training script on a node, and returns what it prints."""
        home = self.home(node)
        command = [sys.executable, *LAUNCHER, "--output=json", *self.script(case)]
        *_, printed, summary = self.runner.run(command, IDLEMESH_HOME=str(home), **environment).splitlines()
        result: dict[str, Any] = json.loads(printed) | {"summary": json.loads(summary)}
        if result["summary"]["training_batches"] != result["steps"]:
            raise Failure(f"only {result['summary']['training_batches']} of {result['steps']} steps ran on the mesh")
        query = [self.meshctl, f"--home={home}", "-o", "json", "ledger", "query", "--type=settle"]
        jobs = result["summary"]["jobs"]
        entries = [entry for job in jobs for entry in json.loads(self.runner.run([*query, f"--job={job}"]))]
        require_backend([entry["receipt"] for entry in entries], self.device if node == "device" else "cpu")
        return result

    def train_on_device(self, case: str) -> tuple[dict[str, Any], Failure | None]:
        """Also returns the failure of a first attempt, if the script runs only when its PyTorch sees no GPU."""
        try:
            return self.train("device", case), None
        except Failure as failure:
            if not self.is_cuda or "time ran out" in str(failure):
                raise
            return self.train("device", case, CUDA_VISIBLE_DEVICES=""), failure

    def cpu_training(self) -> dict[str, Any]:
        self.trained = self.trained or self.train("reference", "encoder-mixed", CUDA_VISIBLE_DEVICES="")
        return self.trained

    def same_training(self) -> str:
        result, failure = self.train_on_device("encoder-mixed")
        return unless_failed(require_same_training(result, self.cpu_training()), failure)

    def moved_training(self) -> str:
        self.stop_node()
        directory = self.runner.work / "moved"
        command = [KIT / "move.py", directory, self.device, self.policy, *LAUNCHER, *self.script("encoder-mixed")]
        result = json.loads(last_line(self.runner.run([sys.executable, *command, "--pause"])))
        require_backend(result["first"], self.device)
        require_backend(result["second"], "cpu")
        return f"from {self.device} to the CPU halfway; {require_same_training(result, self.cpu_training())}"

    def run_bench(self, *flags: str, **environment: str) -> Any:
        command = [self.meshctl, f"--home={self.runner.work / 'device'}", "bench", f"--device={self.device}", *flags]
        return self.runner.run([*command, *(["--time=1ms"] if self.is_small else [])], **environment)

    def beside_cublas(self) -> str:
        report = self.run_bench("--report", LD_LIBRARY_PATH=cublas_path())
        self.runner.append("reports.md", f"## Kernels\n\n{report}")
        rows = re.findall(r"(?m)^\| (gemm\w*) \| (.*) \| (cuBLAS.*) \| (.*) \|$", report)
        found = "; ".join(f"{name} {ours}, {theirs}, ratio {ratio or 'unknown'}" for name, ours, theirs, ratio in rows)
        if self.is_cuda and not any(ratio for *_, ratio in rows):
            raise Failure(found)
        return found

    def bench(self) -> str:
        b = json.loads(self.run_bench("-o", "json"))
        return (
            f"matmul {b['flops'] / 1e9:.0f} GFLOP/s, memory {b['bandwidth'] / 1e9:.0f} GB/s, "
            f"{b['speed_permille']} ‰ of the reference GPU"
        )

    def time_job(self, module: list[str]) -> tuple[dict[str, int], Path]:
        """Returns the usage and the output of a job's second run. The first compiles, and logs a profile."""
        self.submit(self.home("device"), self.device, module, "--profile")
        job, output = self.submit(self.home("device"), self.device, module)
        return job["receipt"]["usage"], output

    def beside(self, peer: str, module: list[str], command: list[str | Path], tolerance: float) -> str:
        """Times a job and a peer's command, which gets the path for its result and prints its seconds."""
        usage, output = self.time_job(module)
        ours = max(usage["wall_ms"], 1) / 1000
        found = f"{ours:.3f} s, of which kernels {usage['kernel_ns'] / 1e9:.3f} s"
        result = output.with_name("peer.npy")
        out, why = self.runner.try_run([sys.executable, *command, result])
        if why:
            raise Failure(f"{found}; {peer}: {why}")
        theirs, want = float(last_line(out)), np.load(result)
        difference = np.abs(np.load(output) - want).max() / np.abs(want).max()
        found += f"; {peer} {theirs:.3f} s; ratio {theirs / ours:.2f}; the results differ by {difference:.0e}"
        if not difference <= tolerance:
            raise Failure(found)
        return found

    def beside_cupy(self, program: str) -> str:
        shape, n = ARRAYS[program][self.is_small]
        x = self.write_input(f"{program}.npy", shape)
        peer = "cupy" if self.is_cuda else "numpy"
        module = [f"--input=x={x}", "arrays", "--", f"-n={n}", program]
        # The bound excuses sampling, and the points of k-means that rounding moves to another cluster.
        return self.beside(peer, module, [KIT / "peers.py", peer, program, str(n), x], tolerance=0.05)

    def beside_numba(self) -> str:
        peer = "numba" if self.is_cuda else "numpy"
        power = self.runner.work / "inputs/hotspot/power.npy"
        return self.beside(peer, self.module("hotspot"), [KIT / "hotspot.py", peer, power], tolerance=1e-5)

    def large_picture(self) -> str:
        """Times an own kernel that is long enough for its launches not to matter. It has no peer."""
        width, height, samples = (32, 16, 9) if self.is_small else (1920, 1080, 64)
        usage, _ = self.time_job(["render", "--", f"-width={width}", f"-height={height}", f"-samples={samples}"])
        return (
            f"{width} × {height} pixels with {samples} samples in {usage['wall_ms'] / 1000:.3f} s, "
            f"of which kernels {usage['kernel_ns'] / 1e9:.3f} s"
        )

    def beside_pytorch(self, case: str) -> str:
        hidden = {} if self.is_cuda else {"CUDA_VISIBLE_DEVICES": ""}
        theirs = json.loads(last_line(self.runner.run([sys.executable, *self.script(case)], **hidden)))
        if self.is_cuda and theirs["device"] != "cuda":
            raise Failure("plain PyTorch finds no GPU")
        found = f"PyTorch {theirs['version']} on {theirs['device']} {theirs['step_ms']:.1f} ms a step"
        try:
            ours, failure = self.train_on_device(case)
        except Failure as error:
            raise Failure(f"{found}; {error}") from error
        found = (
            f"{ours['step_ms']:.1f} ms a step, of which the script's CPU {ours['cpu_ms']:.1f} ms; {found}; "
            f"ratio {theirs['step_ms'] / ours['step_ms']:.2f}; "
            f"last loss {ours['losses'][-1]:.3f} against {theirs['losses'][-1]:.3f}; hash {ours['hash']}"
        )
        if not math.isfinite(ours["losses"][-1]):
            raise Failure(found)
        return unless_failed(found, failure)


def unless_failed(found: str, failure: Failure | None) -> str:
    if failure:
        raise Failure(f"{failure}; with the GPU hidden from the script's PyTorch: {found}")
    return found
