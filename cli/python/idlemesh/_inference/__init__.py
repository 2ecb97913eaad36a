"""Implements map, export and generate.

map.py cuts a stream of batches into jobs. traced_model.py turns a module's calls into graphs, and module_traces.py
reuses those through the cache of traces. The subpackages do the same for generation, for diffusers' pipelines, and for
the pipelines of transformers.
"""
