package simt

// UsableMemory returns how many bytes of a GPU's memory buffers may use. The rest is left for scratch memory, the
// display and the driver contexts of several workers: 1 GiB or one twelfth, whichever is larger, but at most half.
func UsableMemory(total uint64) uint64 { return total - min(total/2, max(1<<30, total/12)) }
