"""Makes the mesh a script's device: all of its Python runs here, and the calls on its model's tensors are queued.

This is the design of PyTorch's lazy tensors and of torch_xla. No Python is skipped, so nothing here needs a guard.

- A `Buffer` is an allocation on the device. Its *mirror* is the client's copy of the elements, if it has one, and its
  *loan* is a further copy that the script's NumPy arrays share.
- An `Entry` is a queued call, and a `Segment` is the part of the queue that becomes one graph.
- The *form* of a call or of a segment is all of it but its integers. Segments of one form differ only in their sizes.
"""
