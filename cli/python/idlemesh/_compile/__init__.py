"""Lowers recordings, joins them into one ONNX model, and compares that with eager PyTorch.

To *lower* a recording is to turn it into a graph of the operators that the *runner* has, which is the program that
computes a model on the mesh. A *sample* is one evaluation of the model, such as a training step. A *variable* is a
tensor that stays on the device from sample to sample. The package _capture defines the terms for recordings.

A job has one model, but its samples may need different graphs: a training step and a validation step, the two sides of
a branch, or batches of two shapes. Each of those graphs is a *variant* of the model, and an input of each sample
selects the one that runs. The numbers that differ between the samples of one variant are another input, the *host
values*.
"""
