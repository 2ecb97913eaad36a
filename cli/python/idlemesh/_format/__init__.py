"""The files that the graph runner reads, and the lines that it prints.

The *runner* is the module that computes an ONNX model on the mesh. It evaluates the model once for each *sample*, which
is one set of inputs, such as a batch. The *state* is the tensors that stay on the device from sample to sample.
"""
