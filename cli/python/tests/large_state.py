"""Measures a large state that is saved, resumes on another node and comes back: python large_state.py GIB.

It needs five times as much disk space as the state has.
"""

import hashlib
import os
import shutil
import signal
import sys
import tempfile
import threading
import time
from contextlib import closing
from pathlib import Path

import idlemesh
import numpy as np
from idlemesh._format import onnx
from processes import Mesh, until

SIDE, STEPS = 8192, 6
TENSOR_BYTES = 4 * SIDE * SIDE


def write_job(directory, count):
    """Each step adds another row and column to every variable. Small integers keep the sums exact."""
    constants, nodes = onnx.Initializers(directory), []
    for i in range(count):
        column = constants.add(f"column {i}", column_of(i))
        nodes += [
            onnx.node("aten.zeros", [], [f"zeros {i}"], shape=[SIDE, SIDE]),
            onnx.node("idlemesh.Variable", [f"zeros {i}"], [f"w{i}"], f"w{i}"),
            onnx.node("Add", [f"w{i}", column], [f"partial {i}"]),
            onnx.node("Add", [f"partial {i}", "x"], [f"next {i}"]),
            onnx.node("idlemesh.Assign", [f"y{i - 1}" if i else "x", f"w{i}", f"next {i}"], [f"y{i}"]),
        ]
    graph = onnx.graph(nodes, [f"y{count - 1}"], {"x": np.dtype(np.float32)}, list(constants.tensors.values()))
    onnx.save(directory / "model.onnx", graph)
    (directory / "x").mkdir()
    for step in range(STEPS):
        np.save(directory / "x" / f"{step}.npy", row_of(step))


def column_of(variable):
    return np.random.default_rng([0, variable]).integers(1, 1 << 19, (SIDE, 1)).astype(np.float32)


def row_of(step):
    return np.random.default_rng([1, step]).integers(1, 1 << 19, (1, SIDE)).astype(np.float32)


def family(pid):
    """Returns a process and its descendants."""
    children = "".join(path.read_text() for path in Path(f"/proc/{pid}/task").glob("*/children"))
    return [pid, *(x for child in children.split() for x in family(int(child)))]


def watch_memory(mesh, peaks):
    """Records the peak resident memory of each meshctl process, in MiB."""
    while True:
        try:
            owners = {pid: name for name, node in list(mesh.nodes.items()) for pid in family(node.pid)}
            for pid in family(os.getpid())[1:]:
                role = " worker" * (b"\0worker" in Path(f"/proc/{pid}/cmdline").read_bytes())
                name = owners.get(pid, "tenant") + role
                peak = Path(f"/proc/{pid}/status").read_text().partition("VmHWM:")[2].split()[:1]
                peaks[name] = max(peaks.get(name, 0), int(peak[0]) >> 10 if peak else 0)
        except OSError:  # A process has just exited.
            pass
        time.sleep(0.5)


def main(directory, count):
    began, peaks = time.monotonic(), {}

    def say(text):
        print(f"{time.monotonic() - began:4.0f} s  {text}", flush=True)

    os.environ["IDLEMESH_HOME"] = str(directory / "tenant")
    write_job(directory, count)
    with closing(Mesh(directory)) as mesh:
        mesh.create()
        threading.Thread(target=watch_memory, args=(mesh, peaks), daemon=True).start()
        flags = f"--join={mesh.join}", f"--cpu-memory={(count + 4) * TENSOR_BYTES}"
        mesh.start("first", "for sale", *flags, "--snapshot-every=1s")
        mesh.await_providers(1)
        job = idlemesh.submit(directory / "model.onnx", inputs={"x": directory / "x"}, audit="none", max_total=5)
        blobs = directory / "first" / "node" / "blobs" / "large"
        size = until(lambda: sum(f.stat().st_size for f in blobs.glob("*/*") if f.stat().st_size > TENSOR_BYTES))
        workers = family(mesh.nodes["first"].pid)[1:]
        time.sleep(1)
        for pid in workers:  # The task must not finish before its provider is killed.
            os.kill(pid, signal.SIGSTOP)
        say(f"the snapshot of {count * TENSOR_BYTES >> 20} MiB of state has {size >> 20} MiB")
        mesh.start("second", "for sale", *flags, "--snapshot-every=1h")
        until(lambda: list((directory / "gateway" / "node" / "saved").glob("*/0")))
        for pid in workers:
            os.kill(pid, signal.SIGKILL)
        mesh.nodes["first"].kill()
        shutil.rmtree(blobs)
        say("the gateway has the snapshot, and the provider is killed")
        task = job.wait(progress=False)["tasks"][0]
        say(f"attempt {task['attempt']} has finished, with {task['receipt']['usage']['flop']} FLOP of its own")
        mesh.stop("second")
        shutil.rmtree(directory / "second" / "node" / "blobs")
        outputs = job.download(directory / "out") / "model.onnx.state"
        say(f"downloaded; the peaks in MiB are {peaks}")
    got, want, rows = hashlib.sha256(), hashlib.sha256(), sum(map(row_of, range(STEPS)))
    for i in range(count):
        got.update(np.load(outputs / f"w{i}.npy"))
        want.update(STEPS * column_of(i) + rows)
    say(f"SHA-256 {got.hexdigest()[:16]}, and {want.hexdigest()[:16]} by NumPy")
    return got.digest() != want.digest()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        sys.exit(main(Path(temporary), int(float(sys.argv[1]) * 2**30) // TENSOR_BYTES))
