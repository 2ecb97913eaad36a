"""Runs a script or a framework's trainer with the mesh as its GPU.

The code here chooses the device and changes settings. It never replaces a part of a training loop.

The *launcher* is `python -m idlemesh`, which runs a whole script, whereas `attach` covers the calls of one trainer. A
*session* is the time during which the process's models are on the mesh; see the package _device. The *driver* opens and
closes the sessions of a run, and the *attachment* holds the run's options and what it has used. A *dry run* ends at its
*quote*, which is the price of the first step. A *library* is any code outside the user's own files.
"""
