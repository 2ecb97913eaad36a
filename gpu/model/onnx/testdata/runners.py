"""Runs an ONNX file in onnxruntime or as a job of the real meshctl, behind one interface."""

import json
import os
import subprocess
import tempfile
from pathlib import Path
from urllib.parse import unquote

import numpy as np
import onnxruntime

THREADS = int(os.environ.get("THREADS", "2"))


class Reference:
    """onnxruntime at full optimisation."""

    def __init__(self, path):
        options = onnxruntime.SessionOptions()
        options.intra_op_num_threads = THREADS
        options.log_severity_level = 3
        self.session = onnxruntime.InferenceSession(path, options)
        self.inputs = {i.name: i.shape for i in self.session.get_inputs()}

    def run(self, feeds):
        names = [o.name for o in self.session.get_outputs()]
        return dict(zip(names, self.session.run(None, feeds), strict=True))


class Mesh:
    """One job for each run. MESHCTL names the program."""

    def __init__(self, path):
        self.path = path

    def submit(self, inputs, *flags):
        """Returns the JSON result of a job whose inputs map names to paths."""
        command = [os.environ.get("MESHCTL", "meshctl"), "submit", str(self.path), "-o", "json", *flags]
        for name, path in inputs.items():
            command += ["--input", f"{name}={path}"]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode != 0:
            raise RuntimeError(f"meshctl failed on {self.path}:\n{done.stderr}{done.stdout[:2000]}")
        return json.loads(done.stdout)

    def run(self, feeds):
        with tempfile.TemporaryDirectory() as work:
            self.submit(save(feeds, work), "--output-dir", f"{work}/out")
            return {unquote(f.stem): np.load(f) for f in Path(work, "out").glob("*.npy")}


def save(feeds, directory):
    """Writes each array to a file, and returns the paths by name."""
    paths = {name: f"{directory}/{name}.npy" for name in feeds}
    for name, path in paths.items():
        np.save(path, feeds[name])
    return paths
