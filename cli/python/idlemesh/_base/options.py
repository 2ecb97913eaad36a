"""The options of a job."""

import os
from collections.abc import Mapping, Sequence
from typing import Any, Literal, TypedDict


class JobOptions(TypedDict, total=False):
    """The flags of `meshctl submit`, with underscores for hyphens.

    A size is a string such as "16GiB", a time is one such as "8h", and money is in credits.
    """

    job: str | os.PathLike[str]
    max_total: float
    max_price: float
    tier: Literal["bronze", "silver", "gold"]
    timeout: str
    profile: bool
    label: Mapping[str, Any] | Sequence[str] | str
    env: Mapping[str, str]
    secret: Mapping[str, str | os.PathLike[str]]

    gpu: str
    gpus: int
    min_vram: str
    region: str
    near: str
    max_rtt: str
    node: str
    provider: str | Sequence[str]
    overflow: str
    delegate: str | Sequence[str]

    memory: str
    max_output: str
    fuel: int
    retries: int
    max_preemptions: int

    verify: bool
    exact: bool
    min_reliability: float
    badge: Literal["verified", "silver", "gold"]
    isolation: Literal["standard", "strict"]
    transcript: bool
    audit: str
    public: bool
    no_hub: bool
    retention: str
    no_retention: bool


class SubmitOptions(JobOptions, total=False):
    """The options of a job that runs any module."""

    encoding: Mapping[str, str]
    send: str | Sequence[str]
    skip: str | Sequence[str]
    hidden: bool
    links: Literal["follow", "skip"]
    shards: int
    service: bool
    pool: int


def labels_of(options: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the label option as a mapping. It may also be one KEY=VALUE or several."""
    option = options.get("label") or {}
    if isinstance(option, Mapping):
        return dict(option)
    return dict(text.partition("=")[::2] for text in ([option] if isinstance(option, str) else option))
