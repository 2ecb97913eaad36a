"""Tests the server with openai, anthropic and LangChain, which read their base URL and key from the environment."""
import datetime
import decimal
import json
import time
import uuid
from typing import Annotated, Literal
from unittest import TestCase

import anthropic
import openai
from langchain_core.messages import HumanMessage
from langchain_core.tools import tool
from langchain_openai import ChatOpenAI, OpenAIEmbeddings
from pydantic import BaseModel, Field

REAL, AGENT = "HuggingFaceTB/SmolLM2-135M-Instruct", "agent:1b"
QUESTION = "What is the capital of France? Answer in one sentence."
ASK, WEATHER = [{"role": "user", "content": QUESTION}], [{"role": "user", "content": "What is the weather in Oslo?"}]
CITY = {"type": "object", "properties": {"city": {"type": "string"}}, "required": ["city"]}
raises = TestCase().assertRaisesRegex


class Capital(BaseModel):
    city: Literal["Berlin", "Paris", "Rome"]


class Cat(BaseModel):
    kind: Literal["cat"]
    lives: int = Field(ge=1, le=9)


class Dog(BaseModel):
    kind: Literal["dog"]
    weight: float = Field(gt=0, lt=90, multiple_of=0.5)


class Record(BaseModel):
    id: uuid.UUID
    born: datetime.date
    code: str = Field(pattern=r"^[A-Z]{2}-\d{3}$")
    pet: Annotated[Cat | Dog, Field(discriminator="kind")]
    pair: tuple[bool, Literal["a"]]
    tags: set[Literal["x", "y"]] = Field(min_length=2)
    price: decimal.Decimal = Field(max_digits=4, decimal_places=2, ge=0, le=99, multiple_of=1)


def openai_chat(client):
    chat = client.chat.completions
    assert "Paris" in chat.create(model=REAL, messages=ASK, temperature=0).choices[0].message.content
    parsed = chat.parse(model=REAL, messages=ASK, temperature=0, response_format=Capital)
    assert parsed.choices[0].message.parsed.city == "Paris"
    assert chat.parse(model=REAL, messages=ASK, seed=1, response_format=Record).choices[0].message.parsed.tags == {"x", "y"}
    with chat.stream(model=AGENT, messages=WEATHER, tools=[{"type": "function", "function": {
        "name": "weather", "parameters": CITY}}]) as stream:
        message = stream.get_final_completion().choices[0].message
    assert (message.reasoning_content, message.content) == ("I need the weather.", "Checking.")
    assert json.loads(message.tool_calls[0].function.arguments) == {"city": "Oslo"}


def openai_responses(client):
    first = client.responses.create(model=REAL, input=QUESTION, temperature=0)
    assert "Paris" in first.output_text
    openai.types.responses.Response.model_validate(first.to_dict())
    assert client.responses.retrieve(first.id).output_text == first.output_text
    second = client.responses.parse(model=REAL, input="Which city was that?", previous_response_id=first.id,
                                    temperature=0, text_format=Capital)
    assert second.output_parsed.city == "Paris"
    tools = [{"type": "function", "name": "weather", "parameters": CITY}]
    with client.responses.stream(model=AGENT, input=WEATHER, tools=tools) as stream:
        thought, text, call = stream.get_final_response().output
    assert (thought.summary[0].text, text.content[0].text) == ("I need the weather.", "Checking.")
    assert json.loads(call.arguments) == {"city": "Oslo"}
    result = {"type": "function_call_output", "call_id": call.call_id, "output": "cold"}
    client.responses.create(model=AGENT, input=[*WEATHER, thought, text, call, result], tools=tools)
    with raises(openai.BadRequestError, "web_search"):
        client.responses.create(model=REAL, input="a", tools=[{"type": "web_search"}])


def openai_batches(client):
    lines = [{"custom_id": country, "method": "POST", "url": "/v1/chat/completions", "body": {
        "model": REAL, "temperature": 0, "messages": [{"role": "user", "content": QUESTION.replace("France", country)}],
    }} for country in ("France", "Italy")]
    file = client.files.create(file=("in.jsonl", "\n".join(map(json.dumps, lines)).encode()), purpose="batch")
    batch = client.batches.create(input_file_id=file.id, endpoint="/v1/chat/completions", completion_window="24h")
    while batch.status == "in_progress":
        time.sleep(0.1)
        batch = client.batches.retrieve(batch.id)
    openai.types.Batch.model_validate(batch.to_dict())
    france, italy = client.files.content(batch.output_file_id).text.splitlines()
    assert "Paris" in france and "Rome" in italy and batch.usage.cost > 0
    assert [f.id for f in client.files.list(limit=1)] == [batch.output_file_id, file.id]
    assert [b.id for b in client.batches.list()] == [batch.id] and client.files.delete(file.id).deleted


def anthropic_messages(client):
    question = {"model": REAL, "system": "Be brief.", "messages": ASK}
    answer = client.messages.create(**question, max_tokens=30, extra_body={"temperature": 0})
    anthropic.types.Message.model_validate(answer.to_dict())
    assert "Paris" in answer.content[0].text
    counted = client.messages.count_tokens(**question).input_tokens
    assert counted == answer.usage.input_tokens + answer.usage.cache_read_input_tokens
    parsed = client.messages.parse(**question, max_tokens=30, output_format=Capital, extra_body={"temperature": 0})
    assert parsed.parsed_output.city == "Paris"
    agent = {"model": AGENT, "max_tokens": 2000, "tools": [{"name": "weather", "input_schema": CITY}],
             "thinking": {"type": "enabled", "budget_tokens": 1024}}
    with client.messages.stream(**agent, messages=WEATHER) as stream:
        message = stream.get_final_message()
    thought, text, call = message.content
    assert (thought.thinking, text.text, call.input) == ("I need the weather.", "Checking.", {"city": "Oslo"})
    assert message.stop_reason == "tool_use"
    client.messages.create(**agent, messages=[*WEATHER, {"role": "assistant", "content": message.content}, {
        "role": "user", "content": [{"type": "tool_result", "tool_use_id": call.id, "content": "cold"}]}])
    assert AGENT in [m.id for m in client.models.list()]
    with raises(anthropic.NotFoundError, "not_found_error"):
        client.messages.create(model="none", max_tokens=1, messages=ASK)
    with raises(anthropic.AuthenticationError, "authentication_error"):
        anthropic.Anthropic(api_key="im-wrong").messages.count_tokens(**question)


@tool
def weather(city: str) -> str:
    """Gives the weather in a city."""
    return f"It is cold in {city}."


def langchain(model):
    assert "Paris" in "".join(chunk.text for chunk in model.stream(QUESTION))
    assert model.with_structured_output(Capital).invoke(QUESTION).city == "Paris"
    forced = model.bind_tools([weather], tool_choice="weather").invoke(WEATHER)
    assert "Oslo" in forced.tool_calls[0]["args"]["city"]
    agent = ChatOpenAI(model=AGENT).bind_tools([weather])
    called = agent.invoke(WEATHER)
    assert called.tool_calls[0]["args"] == {"city": "Oslo"}
    agent.invoke([HumanMessage("And?"), called, weather.invoke(called.tool_calls[0])])
    embeddings = OpenAIEmbeddings(model=REAL, check_embedding_ctx_length=False)
    vectors = embeddings.embed_documents(["a cat", "a dog"])
    assert vectors[0] == embeddings.embed_query("a cat") != vectors[1] and len(vectors[0]) == 576


for test, subject in (
    (openai_chat, openai.OpenAI()), (openai_responses, openai.OpenAI()), (openai_batches, openai.OpenAI()),
    (anthropic_messages, anthropic.Anthropic()), (langchain, ChatOpenAI(model=REAL, temperature=0)),
):
    test(subject)
    print("ok", test.__name__)
