"""Implements map, export and generate.

map.py cuts a stream of batches into jobs, for any model with the interface in model.py. traced_model.py turns a
module's calls into graphs, and module_traces.py reuses those through the cache of traces. The subpackages do the same
for generation, for diffusers' pipelines, and for the pipelines of transformers.

A job runs one model file, with the *runner* on the mesh. A *sample* is one batch as the job has it, and a *variant* is
one of the file's graphs, such as the forward pass at one shape. A *hint* is what the client keeps about a batch to turn
the job's outputs into its result. The packages _capture, _traces and _dynamic_shapes define the terms for recordings,
for traces and audits, and for lengths.
"""
