package wire

// FormatLabel is the key of the job label that names the format of a run's large matmuls. A run from Python can have
// several jobs, and each takes the label over from the one before it.
const FormatLabel = "idlemesh/format"

// These are the values of FormatLabel.
const (
	Float32Format = "float32"
	HalfFormat    = "16-bit"
	Int8Format    = "int8"
)
