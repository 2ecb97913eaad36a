"""Turns calls of transformers' generate into scripts, whose steps each add a token.

A *script* is a list of steps for the runner, each of which runs one graph of the model file on a part of the script's
data. The *state* is the tokens and the KV cache, which stay on the device between steps. The cache has a fixed
*capacity*, so that all decoding steps have the same shapes and share one graph.

- request.py lets the model's own generate prepare a call up to its decoding loop, and inputs.py pads that *request*.
- steps.py has the prefill and the decoding step. They use the KV cache of cache.py, and the logits processors of
  processors.py.
- comparison.py compares those steps with the model's own loop.
- mapping.py traces them, and program.py writes their graphs and the script.
"""
