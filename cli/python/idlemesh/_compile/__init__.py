"""Lowers recordings, joins them into one ONNX model, and compares that with eager PyTorch.

A job has one model, but its samples may need different graphs: a training step and a validation step, the two sides of
a branch, or batches of two shapes. Each of those graphs is a *variant* of the model, and an input of each sample
selects the one that runs. The numbers that differ between the samples of one variant are another input, the *host
values*.
"""
