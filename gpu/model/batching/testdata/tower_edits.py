"""Changes each key that concerns images in turn, and records the logits that transformers 5 computes.

Usage: PYTHONPATH=../../modeltest/testdata:../../huggingface/testdata tower_edits.py vision.zip tower_edits.zip

The keys are those of the image processor, and those of config.json outside text_config, which edits.py covers. An edit
is left out if transformers refuses it or has to invent weights.
"""

import json
import sys
import tempfile
import zipfile
from pathlib import Path

import torch
import transformers as tf
from edits import edited, edits
from vision import CONTENT, pattern

SPECIAL_TOKENS = 19
TOWER_VALUES = {"hidden_act": ["gelu"], "hidden_activation": ["gelu"], "layer_norm_eps": [0.1], "rms_norm_eps": [0.1]}


def logits(directory):
    try:
        config = tf.AutoConfig.from_pretrained(directory)
        if max(config.vision_config.hidden_size, config.vision_config.intermediate_size) > 100:
            return None  # The default of a size cannot fit the weights, and loading would take long.
        model, report = tf.AutoModelForImageTextToText.from_pretrained(
            directory, dtype=torch.float32, attn_implementation="eager", output_loading_info=True
        )
        processor = tf.AutoProcessor.from_pretrained(directory)
        processor.image_processor = tf.AutoImageProcessor.from_pretrained(directory, backend="pil")
        text = processor.apply_chat_template([{"role": "user", "content": CONTENT}])
        inputs = processor(text=[text], images=[[pattern(83, 47), pattern(9, 21)]], return_tensors="pt")
        if inputs.input_ids.shape[1] >= config.text_config.max_position_embeddings or inputs.pixel_values.numel() > 1e5:
            return None  # The default size of an image would exceed the context or the machine's memory.
        result = model(**inputs, use_cache=False)[0][0, -1, SPECIAL_TOKENS:]
    except Exception:  # noqa: BLE001 (an invalid config fails in many ways)
        return None
    if report["missing_keys"] or not result.isfinite().all():
        return None
    return [round(x, 5) for x in result[:8].tolist()]


def record(directory):
    for name, section in ("config.json", "vision_config"), ("processor_config.json", "image_processor"):
        original = (directory / name).read_text()
        config = json.loads(original)
        outer = {key: value for key, value in config.items() if not isinstance(value, dict)}
        more = {key: values for key, values in TOWER_VALUES.items() if key in config[section]}
        for path, value in [*edits(outer, {}), *edits(config[section], more, (section,))]:
            changed = edited(config, path, value)
            (directory / name).write_text(json.dumps(changed))
            if result := logits(directory):
                yield json.dumps({"file": name, "path": path, "config": changed, "logits": result}) + "\n"
        (directory / name).write_text(original)


if __name__ == "__main__":
    tf.logging.set_verbosity(tf.logging.CRITICAL)
    tf.logging.disable_progress_bar()
    torch.set_num_threads(1)
    with tempfile.TemporaryDirectory() as work, zipfile.ZipFile(sys.argv[2], "w") as out, torch.no_grad():
        zipfile.ZipFile(sys.argv[1]).extractall(work)
        for model in sorted(Path(work).iterdir()):
            out.writestr(zipfile.ZipInfo(model.name + ".jsonl"), "".join(record(model)), zipfile.ZIP_DEFLATED, 9)
