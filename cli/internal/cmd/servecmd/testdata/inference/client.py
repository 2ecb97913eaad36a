"""Checks published models through meshctl serve with the openai and tritonclient packages.

Usage: client.py AUDIO_DIRECTORY LONG_FILE, with OPENAI_BASE_URL and OPENAI_API_KEY set. It saves the longest recording
as LONG_FILE. The results of transformers are recorded in expected.json. TestInference adds the models.
"""

import base64
import json
import os
import pathlib
import re
import sys

import numpy
import openai
import tritonclient.http as triton
from samples import HERE, QUERY, TEXTS, recordings
from tritonclient.utils import InferenceServerException

EXPECTED = json.loads((HERE / "expected.json").read_text())
client = openai.OpenAI(max_retries=0)


def refused(message, call, *args, **options):
    try:
        call(*args, **options)
    except (openai.BadRequestError, InferenceServerException) as e:
        assert message in str(e), e
    else:
        raise AssertionError(f"accepted, but want: {message}")


def check_embeddings(model):
    want = numpy.array([numpy.frombuffer(base64.b64decode(v), "float32") for v in EXPECTED["embeddings"]], "float64")
    answer = client.embeddings.create(model=model, input=TEXTS)
    got = numpy.array([d.embedding for d in answer.data])
    cosine = ((got * want).sum(1) / numpy.linalg.norm(got, axis=1) / numpy.linalg.norm(want, axis=1)).min()
    print(f"{model}: lowest cosine {cosine:.9f}")
    assert cosine >= 0.9999 and answer.usage.cost > 0
    refused("has 602 tokens", client.embeddings.create, model=model, input="word " * 600)
    return got


def check_rerank(model):
    body = {"model": model, "query": QUERY, "documents": TEXTS, "raw_scores": True}
    results, want = client.post("/rerank", cast_to=object, body=body)["results"], EXPECTED["rerank"]["logits"]
    error = max(abs(r["relevance_score"] - want[r["index"]]) for r in results)
    print(f"{model}: order {[r['index'] for r in results]}, largest error of a logit {error:.1e}")
    assert [r["index"] for r in results] == numpy.argsort(want)[::-1].tolist() and error < 1e-3
    refused("/v1/rerank", client.embeddings.create, model=model, input="a")


def check_speech(model):
    def words(text):
        return re.findall(r"[\w']+", text.lower())

    create, files = client.audio.transcriptions.create, recordings(sys.argv[1])
    pathlib.Path(sys.argv[2]).write_bytes(files["long.flac"])
    for name, data in files.items():
        got = create(model=model, file=(name, data), response_format="verbose_json")
        want = EXPECTED["transcripts"][name]
        print(f"Whisper: {name}, {got.duration:.1f} s, {len(words(got.text))} words, same text: {got.text == want}")
        assert words(got.text) == words(want) and got.language == "en", (got.text, want)
        assert got.duration - 2 < got.segments[-1].end <= got.duration
    refused("unsupported Ogg file", create, model=model, file=("a.ogg", b"OggS" + bytes(100)))
    refused("truncated", create, model=model, file=("a.flac", files["wide.flac"][:9000]))
    refused('no language "xx"', create, model=model, file=("a.wav", files["short.wav"]), language="xx")


def check_triton(reranker, encoder):
    server = triton.InferenceServerClient(client.base_url.netloc.decode())

    def key():  # The client adds the headers of one request to this dictionary.
        return {"Authorization": "Bearer " + os.environ["OPENAI_API_KEY"]}

    def inputs(rows, binary=True):
        arrays = {name: numpy.array([v] * rows, "int64") for name, v in EXPECTED["rerank"]["first"].items()}
        return [triton.InferInput(name, a.shape, "INT64").set_data_from_numpy(a, binary) for name, a in arrays.items()]

    assert server.is_server_live() and server.is_server_ready() and server.is_model_ready(encoder, headers=key())
    assert "binary_tensor_data" in server.get_server_metadata(headers=key())["extensions"]
    assert server.get_model_metadata(encoder, "1", headers=key())["outputs"][0]["shape"] == [-1, -1, 384]
    assert not server.is_model_ready("absent", headers=key())
    for binary in True, False:
        outputs = [triton.InferRequestedOutput("logits", binary)]
        logits = server.infer(reranker, inputs(1, binary), outputs=outputs, headers=key()).as_numpy("logits")
        assert abs(logits[0, 0] - EXPECTED["rerank"]["logits"][0]) < 1e-3, logits
    result = server.infer(encoder, inputs(32), headers=key(), request_compression_algorithm="gzip")
    states = result.as_numpy("last_hidden_state")  # These take several messages from the replica.
    assert states.shape[0] == 32 and numpy.allclose(states, states[0], atol=1e-4) and states.std() > 0.1
    refused("is missing", server.infer, encoder, inputs(1)[:1], headers=key())
    print(f"tritonclient: JSON and binary tensors agree with transformers; received {states.nbytes} bytes")


lengths = numpy.linalg.norm(check_embeddings("embedder"), axis=1)
assert numpy.allclose(lengths, 1), "the repository's Normalize module was not applied"
check_embeddings("exported")
check_rerank("reranker")
check_speech("m")
check_triton("reranker", "exported")
