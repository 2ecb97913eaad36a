"""Prints the results of transformers that client.py expects: record.py AUDIO_DIRECTORY > expected.json

It needs torch 2.13.0, transformers 4.57.6 and soundfile.
"""

import base64
import io
import json
import sys

import numpy
import soundfile
import torch
import transformers as tf
from samples import QUERY, TEXTS, recordings


def embed(name):
    inputs = tf.AutoTokenizer.from_pretrained(name)(TEXTS, padding=True, return_tensors="pt")
    states, mask = tf.AutoModel.from_pretrained(name)(**inputs).last_hidden_state, inputs.attention_mask[..., None]
    vectors = torch.nn.functional.normalize((states * mask).sum(1) / mask.sum(1))
    return [base64.b64encode(v.numpy().tobytes()).decode() for v in vectors]


def rerank(name):
    inputs = tf.AutoTokenizer.from_pretrained(name)([QUERY] * len(TEXTS), TEXTS, padding=True, return_tensors="pt")
    logits = tf.AutoModelForSequenceClassification.from_pretrained(name)(**inputs).logits
    return {"logits": logits[:, 0].tolist(), "first": {k: v[0][inputs.attention_mask[0] > 0].tolist()
                                                       for k, v in inputs.items()}}


def transcribe(name, files):
    processor = tf.AutoProcessor.from_pretrained(name)
    model = tf.WhisperForConditionalGeneration.from_pretrained(name)
    texts = {}
    for file, data in files.items():
        samples, rate = soundfile.read(io.BytesIO(data), always_2d=True)
        length = len(samples) * 16_000 // rate
        samples = numpy.fft.irfft(numpy.fft.rfft(samples.mean(1)), length) * length / len(samples)
        options = {"truncation": False, "padding": "longest"} if length > 480_000 else {}
        inputs = processor(samples, sampling_rate=16_000, return_tensors="pt", return_attention_mask=True, **options)
        tokens = model.generate(**inputs, return_timestamps=True)
        texts[file] = processor.decode(tokens[0], skip_special_tokens=True).strip()
    return texts


if __name__ == "__main__":
    torch.set_grad_enabled(False)
    expected = {
        "embeddings": embed("sentence-transformers/all-MiniLM-L6-v2"),
        "rerank": rerank("cross-encoder/ms-marco-MiniLM-L6-v2"),
        "transcripts": transcribe("openai/whisper-tiny", recordings(sys.argv[1])),
    }
    print("{\n" + ",\n".join(f" {json.dumps(k)}: {json.dumps(v)}" for k, v in expected.items()) + "\n}")
