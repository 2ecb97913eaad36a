"""Runs the user's Python without computing, and records its ATen calls and its side effects on objects.

The tensors' side:

- A `Placeholder` is a tensor with a `Layout`, which is its shape, strides and type, but without elements.
- A `Recording` is the list of ATen calls that one run of a function has made. It names each tensor by a number.
- A *lifted* number is one that the recording keeps beside its calls, so that it can become an input of the graph.
- A *query* is Python's read of a tensor that depends only on the batch, which the client can compute by itself.
- A `Variable` is one of the user's tensors that will be on the device, such as a weight.

The objects' side:

- The *roots* are the objects and functions that the user has passed, and a *path* leads from a root to a value, as in
  `("state", "[0]", ".training")`.
- A `Snapshot` flattens all that the roots lead to, as a pytree does. Its *leaves* map each path to a description of the
  value there: the value itself if it is a number or a text, and otherwise its kind and its keys. Side effects are the
  difference between the leaves of two snapshots.
- An object is *opaque* if a snapshot cannot look into it or set it back, as with an iterator.
- A `View` is the snapshot between two steps, with the names of its tensors. It is unrelated to a view of a tensor.
- The objects are *borrowed* while the package runs the user's code on them. Afterwards they are as they were.
"""
