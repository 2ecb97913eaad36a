"""Traces the pipelines of diffusers, without knowing their model families.

A pipeline's own code runs here for each image, but its networks compute nothing:

- In place of each network, the pipeline gets a *shadow* from shadows.py: a copy whose calls return placeholders.
- components.py traces each network once for each shape.
- glue.py records the *glue*, which is what the pipeline and its scheduler do with those placeholders. Everything else,
  such as the scheduler's coefficients, is computed here and becomes data.
- segments.py cuts the glue into the *segments* between two calls of networks. The tensors that pass from one step to
  another stay on the device, in variables called *registers*.
- scripts.py turns the pipeline's call into a *script*: a list of steps, each of which runs one graph of the model file
  on a part of the script's data.
- export.py traces a pipeline once for each setting, with a `Fill` in place of the data that each request supplies.
"""
