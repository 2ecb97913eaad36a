"""Writes images.zip, which has the export of a tiny random pipeline: PYTHONPATH=cli/python:cli/python/tests images.py

The zip file is also the sample of format 1 of an export, so do not write it again. Its expected.json lists requests
with the pixels that diffusers gives.
"""

import base64
import json
import tempfile
import zipfile
from pathlib import Path

import idlemesh
import shapes
import torch

REQUESTS = [
    {"prompt": "a red circle", "seed": 1, "size": "12x8", "steps": 2, "guidance": 1},
    {"prompt": "A blue square", "seed": 2, "size": "5x7", "steps": 3, "guidance": 3.5, "negative_prompt": "green"},
    {"prompt": "a red circle", "seed": 3, "size": "12x8", "steps": 40, "guidance": 2},
]


def pixels(pipeline, request):
    width, height = map(int, request["size"].split("x"))
    texts = request["prompt"], request.get("negative_prompt", "")
    generator = torch.Generator().manual_seed(request["seed"])
    image = pipeline(*texts, height, width, request["steps"], request["guidance"], generator).images[0]
    return base64.b64encode(image.tobytes()).decode()


torch.manual_seed(0)
pipeline = shapes.untrained([8])
with tempfile.TemporaryDirectory() as directory:
    idlemesh.export(pipeline, directory, {"num_inference_steps": 2}, sizes=["12x8", "5x7"], steps=[1, 2, 3, 40])
    expected = [{"request": request, "rgb": pixels(pipeline, request)} for request in REQUESTS]
    Path(directory, "expected.json").write_text(json.dumps(expected))
    with zipfile.ZipFile(Path(__file__).with_suffix(".zip"), "w", zipfile.ZIP_DEFLATED) as archive:
        for file in sorted(Path(directory).iterdir()):
            archive.writestr(zipfile.ZipInfo("images/" + file.name), file.read_bytes(), zipfile.ZIP_DEFLATED)
