"""Runs the user's Python without computing, and records its ATen calls and its side effects on objects.

The *client* is the user's machine, also called the *host*. The *mesh* computes the recorded calls later, with a program
called the *runner*. These terms concern tensors:

- An *element* is one number of a tensor. A `Placeholder` is a tensor with a `Layout`, which is its shape, strides and
  type, but without elements.
- A `Recording` is the list of ATen calls that one run of a function has made. It refers to each tensor by an index,
  which is the tensor's *number*. The *base* of a view is the tensor that owns its memory.
- A tensor is *known* if the client has its current elements, so that Python may read them. It is *stale* if the client
  has only old elements, because a call that was recorded but not run has overwritten it.
- A *scalar* is a Python number among a call's arguments that has been *lifted*: the recording keeps it beside its
  calls, so that it can become an input of the graph. Steps with different learning rates then share one graph.
- A *query* is Python's read of a tensor that depends only on the batch, which the client can compute by itself.
- A *draw* is one call of a random operator.
- A `Variable` is one of the user's tensors that will be on the device, such as a weight. Its *originals* are the user's
  own tensor objects.
- An optimizer is *fused* if the runner has a kernel for its update. Any other is *traced*, which means that its ATen
  calls are recorded like the model's. A *counter* is a number in an optimizer's state that Python computes, such as its
  count of steps.

These terms concern Python objects:

- The *roots* are the objects and functions that the user has passed, and a *path* leads from a root to a value, as in
  `("state", "[0]", ".training")`. Each item of a path is a *label*, and selects a *member*: an attribute, an item, or a
  variable that a function uses.
- A `Snapshot` flattens all that the roots lead to, as a pytree does. Its *leaves* map each path to a description of the
  value there: the value itself if it is a number or a text, and otherwise its kind and its keys. Side effects are the
  difference between the leaves of two snapshots.
- An object is *opaque* if a snapshot cannot look into it or restore it, as with an iterator.
- A `View` is the snapshot between two steps, with the names of its tensors. It is unrelated to a view of a tensor.
- The objects are *borrowed* while the package runs the user's code on them. Afterwards they are as they were.
"""
