"""Runs the steps of a training framework on the mesh, while its own loop runs on this machine."""
