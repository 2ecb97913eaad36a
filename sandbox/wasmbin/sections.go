package wasmbin

// These are the IDs of sections in the binary format, in the order in which a module has them.
const (
	TypeSection     = 1
	ImportSection   = 2
	FunctionSection = 3
	MemorySection   = 5
	GlobalSection   = 6
	ExportSection   = 7
	CodeSection     = 10
	DataSection     = 11
)
