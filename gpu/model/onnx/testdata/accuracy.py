"""Exports models from Hugging Face, and compares their results on the mesh with onnxruntime's.

usage: accuracy.py DIRECTORY IMAGE WAV [MODEL...]

DIRECTORY keeps the exports between runs. IMAGE is a photograph, and WAV holds English speech at 16 kHz.
"""

import sys
from pathlib import Path

import minilm
import numpy as np
import soundfile
import transformers
from PIL import Image
from runners import Mesh, Reference

PASSAGES = [
    "Berlin is well known for its museums.",
    "Berlin had a population of 3,520,031 registered inhabitants in an area of 891.82 square kilometers.",
    "New York City is famous for the Metropolitan Museum of Art.",
    "About 2.1 million people live in Paris.",
]


def export(directory, repository, task):
    target = Path(directory, repository.split("/")[1])
    if not (target / "config.json").exists():
        from optimum.exporters.onnx import main_export

        library = "timm" if repository.startswith("timm/") else "transformers"
        main_export(repository, target, task=task, do_validation=False, library_name=library)
    return target


def tokenize(model, *texts):
    return dict(transformers.AutoTokenizer.from_pretrained(model)(*texts, padding=True, return_tensors="np"))


def pixels(model, media):
    processor = transformers.AutoImageProcessor.from_pretrained(model)
    return {"pixel_values": processor(Image.open(media["image"]).convert("RGB"), return_tensors="np")["pixel_values"]}


def speech(model, media):
    samples, rate = soundfile.read(media["wav"], dtype="float32")
    extractor = transformers.AutoFeatureExtractor.from_pretrained(model)
    return dict(extractor(samples, sampling_rate=rate, return_tensors="np"))


def rerank(runner, model, _):
    feeds = tokenize(model, ["How many people live in Berlin?"] * len(PASSAGES), PASSAGES)
    logits = runner(model / "model.onnx").run(feeds)["logits"]
    return np.argsort(-logits[:, 0]).tolist(), logits


def classify(runner, model, media):
    logits = runner(model / "model.onnx").run(pixels(model, media))["logits"]
    labels = transformers.AutoConfig.from_pretrained(model).id2label
    return [labels[int(i)].split(",")[0] for i in np.argsort(-logits[0])[:5]], logits


def decode(runner, path, tokens, fixed, steps, end):
    """Decodes greedily with the KV cache, as Optimum exports it. Returns the tokens and the last logits."""
    decoder, inputs = runner(path), Reference(path).inputs
    cache = {n: np.zeros((1, s[1], 0, s[3]), np.float32) for n, s in inputs.items() if n.startswith("past_")}
    new = tokens
    for step in range(steps):
        positions = np.arange(len(tokens) - len(new), len(tokens))
        feeds = {
            "input_ids": np.array([new]),
            "attention_mask": np.ones((1, len(tokens)), np.int64),
            "position_ids": positions[None],
            "cache_position": positions,
            "use_cache_branch": np.array([step > 0]),
        }
        outputs = decoder.run({n: v for n, v in (feeds | fixed | cache).items() if n in inputs})
        for name in cache:
            if step == 0 or ".encoder." not in name:
                cache[name] = outputs[name.replace("past_key_values", "present")]
        new = [int(outputs["logits"][0, -1].argmax())]
        tokens = tokens + new
        if new[0] == end:
            break
    return tokens, outputs["logits"]


def complete(runner, model, _):
    tokenizer = transformers.AutoTokenizer.from_pretrained(model)
    tokens, logits = decode(runner, model / "model.onnx", tokenizer.encode("The old lighthouse was"), {}, 10, -1)
    return tokenizer.decode(tokens), logits


def translate(runner, model, _):
    feeds = tokenize(model, ["Translate to German: The house is small."])
    states = runner(model / "encoder_model.onnx").run(feeds)["last_hidden_state"]
    fixed = {"encoder_hidden_states": states, "encoder_attention_mask": feeds["attention_mask"]}
    tokens, logits = decode(runner, model / "decoder_model_merged.onnx", [0], fixed, 12, 1)
    return transformers.AutoTokenizer.from_pretrained(model).decode(tokens, skip_special_tokens=True), logits


def transcribe(runner, model, media):
    tokenizer = transformers.AutoTokenizer.from_pretrained(model)
    states = runner(model / "encoder_model.onnx").run(speech(model, media))["last_hidden_state"]
    prompt = tokenizer.convert_tokens_to_ids(["<|startoftranscript|>", "<|en|>", "<|transcribe|>", "<|notimestamps|>"])
    path, fixed = model / "decoder_model_merged.onnx", {"encoder_hidden_states": states}
    tokens, logits = decode(runner, path, prompt, fixed, 24, tokenizer.eos_token_id)
    return tokenizer.decode(tokens, skip_special_tokens=True), logits


def detect(runner, model, media):
    feeds, path = pixels(model, media), model / "model.onnx"
    if "pixel_mask" in Reference(path).inputs:
        feeds["pixel_mask"] = np.ones((1, 64, 64), np.int64)
    logits = runner(path).run(feeds)["logits"]
    labels = transformers.AutoConfig.from_pretrained(model).id2label
    return [labels[int(i)] for i in logits[0].argmax(axis=1) if int(i) in labels], logits


def spell(runner, model, media):
    logits = runner(model / "model.onnx").run(speech(model, media))["logits"]
    return transformers.AutoTokenizer.from_pretrained(model).decode(logits[0].argmax(axis=1)), logits


def neighbours(runner, model, _):
    states = runner(model / "model.onnx").run(tokenize(model, PASSAGES))["last_hidden_state"]
    return np.argsort(-states[:, 0] @ states[0, 0]).tolist(), states


MODELS = {
    "cross-encoder/ms-marco-MiniLM-L6-v2": ("text-classification", rerank),
    "microsoft/resnet-50": ("image-classification", classify),
    "google/vit-base-patch16-224": ("image-classification", classify),
    "distilbert/distilgpt2": ("text-generation-with-past", complete),
    "google/flan-t5-small": ("text2text-generation-with-past", translate),
    "openai/whisper-tiny": ("automatic-speech-recognition-with-past", transcribe),
    "facebook/detr-resnet-50": ("object-detection", detect),
    "facebook/wav2vec2-base-960h": ("automatic-speech-recognition", spell),
    "sentence-transformers/all-mpnet-base-v2": ("feature-extraction", neighbours),
}


def main(directory, image, wav, *wanted):
    transformers.logging.set_verbosity_error()
    media, passed = {"image": image, "wav": wav}, True
    for repository in wanted or MODELS:
        task, answer = MODELS[repository]
        model = export(directory, repository, task)
        (ours, have), (theirs, want) = answer(Mesh, model, media), answer(Reference, model, media)
        error = np.abs(have - want).max() / np.abs(want).max()
        verdict = "same" if ours == theirs else f"DIFFERENT from {theirs!r}"
        print(f"{repository}: {ours!r}: {verdict}; largest error {error:.1e} of the largest output", flush=True)
        passed = passed and ours == theirs and error < 1e-3
        if answer is classify:
            passed = minilm.check_dry_run(model / "model.onnx", pixels(model, media)) and passed
    return passed


if __name__ == "__main__":
    sys.exit(__doc__ if len(sys.argv) < 4 else not main(*sys.argv[1:]))
