"""Makes the mesh a script's device: all of its Python runs here, and the calls on its model's tensors are queued.

This is the design of PyTorch's lazy tensors and of torch_xla. No Python is skipped, so nothing here needs a guard. The
*client* or *host* is the machine that runs the script. The *service* is the job on the mesh that holds the script's
tensors and runs its graphs, with a program called the *runner*.

- A tensor's *named device* is the CPU or the GPU, and decides what a move copies; see names.py. Its *placement* is the
  client or the mesh, and decides only the speed. A tensor on the GPU that is placed on the client is *staged*.
- A `Buffer` is an allocation on the device, and a `Value` is a buffer or a view of one. A buffer's *mirror* is the
  client's copy of its elements, if it has one. Its *loan* is a further copy that the script's arrays or host tensors
  share. Its *upload* is what must be sent before the device can use it.
- An `Entry` is a queued call, and a `Segment` is the part of the queue that becomes one graph.
- A `Step` says which `Phase` of a training step the script is in, which decides where the queue is cut.
- A call's *signature* is its operator, the layouts of its operands and its other arguments; see _capture/signatures.py.
- The *form* of a call or of a segment is all of it but its integers. Segments of one form differ only in their sizes.
- To *lower* a segment is to compile it into a graph of the runner's operators.
- A *wait* is a round trip for which the script blocks, because it reads a value that only the device has.
- A *preview* computes only the values that the script reads, and leaves their calls in the queue.
- A *dry run* executes nothing on the mesh, and ends once it has the *quote*, which is the price of the first step.

A script that was interrupted is *continued* by running it again: the replies that it has had are replayed, as long as
it sends the same requests. A checksum of the queued calls and their data verifies that.
"""
