"""Tests the server with OpenAI's Python client, which reads its base URL and key from the environment."""
import os
from unittest import TestCase

import openai
import pydantic

client = openai.OpenAI()
chat = client.chat.completions
q = {"model": "m", "seed": 1, "max_completion_tokens": 200, "messages": [{"role": "user", "content": "Hello"}]}

assert [m.id for m in client.models.list()] == ["m", "other"]
whole = chat.create(**q)
*chunks, last = chat.create(**q, stream=True, stream_options={"include_usage": True})
assert "".join(c.choices[0].delta.content or "" for c in chunks) == whole.choices[0].message.content != ""
assert last.usage.total_tokens == whole.usage.total_tokens
assert [len(d.embedding) for d in client.embeddings.create(model="m", input=["a", "b"]).data] == [256, 256]


class Point(pydantic.BaseModel):
    x: int | None


class Line(pydantic.BaseModel):
    start: Point


assert isinstance(chat.parse(**q, response_format=Line).choices[0].message.parsed.start, Point)

raises = TestCase().assertRaises
raises(openai.BadRequestError, chat.create, **q, temperature=9)
raises(openai.AuthenticationError, openai.OpenAI(api_key="wrong").models.list)
raises(openai.NotFoundError, client.models.retrieve, "none")
with raises(openai.RateLimitError):
    for _ in range(99):
        openai.OpenAI(api_key=os.environ["POOR_KEY"]).chat.completions.create(**q, n=8)
print("ok list, chat, stream, embed, schema, and errors 400, 401, 404, 429")
