"""Turns calls of transformers' generate into scripts, whose steps each add a token.

The model's own generate prepares a call up to its decoding loop (request). The loop's prefill and decoding steps
(steps) use a KV cache of a fixed length (cache), and logits processors of fixed shapes (processors). They are compared
with the model's own loop (comparison), traced (mapping), and written as graphs whose state stays on the device
(program).
"""
