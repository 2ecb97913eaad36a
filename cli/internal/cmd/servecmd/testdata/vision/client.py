"""Asks a served SmolVLM about the photographs, and compares its answers with expected.json.

Usage: client.py WHEELS
"""

import base64
import json
import mimetypes
import sys
import time

import anthropic
import openai
import photographs

client, expected, wrong = openai.OpenAI(max_retries=0), json.loads(photographs.EXPECTED.read_text()), []
question, limit = {"type": "text", "text": photographs.QUESTION}, photographs.MAX_TOKENS


def user(*content):
    return [{"role": "user", "content": content}]


for name, file in photographs.read(sys.argv[1]).items():
    kind, data, want, began = mimetypes.guess_type(name)[0], base64.b64encode(file).decode(), expected[name], time.time()
    url = f"data:{kind};base64,{data}"
    body = {"model": "m", "temperature": 0, "max_tokens": limit}
    body["messages"] = user({"type": "image_url", "image_url": {"url": url}}, question)
    answer = client.chat.completions.create(**body, logprobs=True)
    text, tokens = answer.choices[0].message.content, answer.choices[0].logprobs.content
    difference = max(abs(t.logprob - other) for t, other in zip(tokens, want["logprobs"], strict=False))
    print(f"{name}: {time.time() - began:.0f} s, logprobs differ by {difference:.4f}: {text!r}")
    if text.strip() != want["text"].strip() or answer.usage.prompt_tokens != want["prompt_tokens"]:
        wrong.append((name, text, answer.usage.prompt_tokens, want["text"]))

# The other routes repeat the last request, which the prefix cache makes quick.
content = user({"type": "input_image", "image_url": url}, question | {"type": "input_text"})
assert client.responses.create(model="m", input=content, temperature=0, max_output_tokens=limit).output_text == text

other = anthropic.Anthropic(base_url=str(client.base_url).removesuffix("v1/"), api_key=client.api_key)
content = user({"type": "image", "source": {"type": "base64", "media_type": kind, "data": data}}, question)
message = other.messages.create(model="m", messages=content, max_tokens=limit, extra_body={"temperature": 0})
assert message.content[0].text == text and message.usage.cache_read_input_tokens > 0, message

line = {"custom_id": name, "method": "POST", "url": "/v1/chat/completions", "body": body}
upload = client.files.create(file=("photographs.jsonl", json.dumps(line).encode()), purpose="batch")
batch = client.batches.create(input_file_id=upload.id, endpoint=line["url"], completion_window="24h")
while (batch := client.batches.retrieve(batch.id)).status in ("validating", "in_progress", "finalizing"):
    time.sleep(0.5)
assert client.files.content(batch.output_file_id).json()["response"]["body"]["choices"][0]["message"]["content"] == text
assert not wrong, wrong
