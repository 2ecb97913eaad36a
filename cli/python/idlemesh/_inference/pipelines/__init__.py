"""Traces the pipelines of diffusers, without knowing their model families.

A pipeline's own code runs here for each image, but its networks compute nothing:

- The pipeline gets the copies of shadows.py as its networks, which return placeholders.
- components.py traces each network once for each shape.
- glue.py records what the pipeline and its scheduler do with those placeholders. Everything else, such as the
  scheduler's coefficients, is computed here and becomes data.
- scripts.py turns such a call into a script of steps, each of which runs one graph of the model file.
"""
