"""Compares two text-to-speech models on the mesh with onnxruntime."""

import json
import sys
import tempfile
from pathlib import Path

import numpy as np
import onnx
from huggingface_hub import hf_hub_download
from runners import Mesh, Reference

PHONEMES = "həlˈoʊ wˈɜːld."


def error(got, want):
    return np.linalg.norm(got - want) / np.linalg.norm(want) if got.shape == want.shape else np.inf


def check_piper():
    repository, name = "rhasspy/piper-voices", "en/en_US/ljspeech/medium/en_US-ljspeech-medium.onnx"
    path = hf_hub_download(repository, name)
    table = json.loads(Path(hf_hub_download(repository, name + ".json")).read_text("utf-8"))["phoneme_id_map"]
    ids = [table[symbol][0] for symbol in "_".join(f"^{PHONEMES}$")]
    # The first and the last scale are those of the noise, which the two runners draw differently.
    feeds = {"input": np.array([ids]), "input_lengths": np.array([len(ids)]), "scales": np.float32([0, 1, 0])}
    difference = error(Mesh(path).run(feeds)["output"], Reference(path).run(feeds)["output"])
    print(f"Piper: relative error {difference:.1e}")
    return difference < 1e-3


def check_kokoro():
    """The vocoder reads the phases of nearly empty frequency bins, which are rounding noise. Both runners therefore
    continue from onnxruntime's spectrum, and their own spectra are compared too."""
    model = onnx.load(hf_hub_download("onnx-community/Kokoro-82M-v1.0-ONNX", "onnx/model.onnx"))
    style = np.random.default_rng(0).normal(0, 0.02, (1, 256)).astype(np.float32)
    feeds = {"input_ids": np.array([[0, 50, 83, 54, 156, 57, 135, 4, 0]]), "style": style, "speed": np.float32([1])}
    (spectrum,) = (node.output[0] for node in model.graph.node if node.op_type == "STFT")
    model.graph.output.append(onnx.helper.make_empty_tensor_value_info(spectrum))
    want = Reference(model.SerializeToString()).run(feeds)
    model.graph.input.append(onnx.helper.make_tensor_value_info("fixed", onnx.TensorProto.FLOAT, None))
    for node in model.graph.node:
        node.input[:] = ["fixed" if name == spectrum else name for name in node.input]
    with tempfile.TemporaryDirectory() as work:
        onnx.save(model, f"{work}/model.onnx")
        got = Mesh(f"{work}/model.onnx").run(feeds | {"fixed": want[spectrum]})
    errors = [error(got[name], want[name]) for name in (spectrum, "waveform")]
    print(f"Kokoro: relative error {errors[0]:.1e} in the spectrum, and {errors[1]:.1e} in the waveform")
    return errors[0] < 1e-2 and errors[1] < 1e-3


if __name__ == "__main__":
    sys.exit(not all([check_piper(), check_kokoro()]))
