"""Talks to the service that holds a script's tensors on the mesh; see docs/internals/tensor-service.md.

- A *run* is one execution of a script, with all of its jobs. A later process can *continue* or *resume* it.
- A *request* is a list of *commands*, which define graphs, run them, and write, read or free tensors. It travels as one
  or more *messages*, each of which gets a *reply*. A reply holds the tensors that were read as *records*, and is *full*
  if it had no room for all of them.
- The service is *durable* if the mesh snapshots it, so that it survives the loss of its provider. Where the mesh has no
  such service, a *chain* of ordinary jobs takes its place.
- The service's *journal* has the checksum and the small replies of each request. It is unrelated to the journal of a
  training run. A script that is continued runs again from its start, and gets its replies from the journal until that
  ends, which is the *replay*. The *archive* on the client has the replies that are too large for the journal.
- A request is *provisional* if a script that is continued may leave it out.
"""
