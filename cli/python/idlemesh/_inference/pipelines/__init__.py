"""Traces the pipelines of diffusers, without knowing their model families.

A pipeline's own code runs here for each image, but its networks compute nothing:

- In place of each network, the pipeline gets a *shadow* from shadows.py: a copy whose calls return placeholders.
- components.py traces each network once for each shape.
- glue.py records the *glue*, which is what the pipeline and its scheduler do with those placeholders. Everything else,
  such as the scheduler's coefficients, is computed here and becomes data.
- scripts.py turns such a call into a script of steps, each of which runs one graph of the model file.
"""
