// Package lazy defers operations on float32 tensors, so that it can fuse them and reuse their memory.
package lazy
