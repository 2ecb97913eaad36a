// Package contract defines what the Python package and the graph runner must agree on.
//
// Python's half, cli/python/idlemesh/_format/contract.py, is generated from it.
//
// # Terms
//
//   - The graph runner is the bundled module that runs ONNX models, and the graphs that Python has traced.
//   - A sample is one run of a model's graph, such as a training step or one batch of inference.
//   - A variable is a tensor that keeps its value from one sample to the next, such as a weight.
//   - A rank is one task of a data-parallel job.
//   - To keep the variables is to save a named checkpoint of them during a job.
package contract

import "fmt"

//go:generate go test ../../../model/onnx -run TestPythonHasTheContract -update-python

// Version is the version of the operator sets aten and idlemesh. Raise it if an operator gains an argument or another
// meaning, which an older runner would ignore. The runner keeps reading all earlier versions, because exports have
// them.
const Version = 2

// Domains returns the ONNX domains that have Version.
func Domains() []string { return []string{"aten", "idlemesh"} }

// CheckVersions returns an error if a model, with these versions of its domains, is too new for this runner.
func CheckVersions(versions map[string]int) error {
	for _, domain := range Domains() {
		if versions[domain] > Version {
			return fmt.Errorf("the model has version %d of the operator set %s, but this release reads only up to %d; "+
				"upgrade meshctl", versions[domain], domain, Version)
		}
	}
	return nil
}

// These name a job's files. Package gpu/model/onnx/job describes their contents.
const (
	ModelFile      = "model.onnx"
	TableFile      = ModelFile + ".samples"
	RowsFile       = ModelFile + ".rows"
	DivisionFile   = ModelFile + ".ranks"
	StateDirectory = ModelFile + ".state"
	KeepFile       = ModelFile + ".keep"
	KeptDirectory  = ModelFile + ".kept"
	TensorsFile    = ModelFile + ".tensors"
	SourcesFile    = ModelFile + ".sources"
)

const (
	// TableMagic starts a TableFile.
	TableMagic = "IMSAMPL1"
	// TensorsMagic starts a TensorsFile.
	TensorsMagic = "IMTENSR1"
	// MaxTensorOutputs is the most tensors that a sample can return.
	MaxTensorOutputs = 1 << 16
	// EveryRank is the rank in a DivisionFile of a sample that all ranks run.
	EveryRank = 255
)

// These are the inputs of a model that runs scripts, and the outputs of one that reports metrics.
const (
	ScriptInput       = "idlemesh.script"
	DataInput         = "idlemesh.data"
	MetricsOutput     = "idlemesh.metrics"
	MetricNamesOutput = "idlemesh.metric_names"
	TensorOutput      = "idlemesh.tensor." // is followed by a number
)

// DoneOutput is the optional output with which a step ends its script early.
const DoneOutput = "idlemesh.done"

// These are the phases in the lines of metrics.
const (
	TrainPhase      = "train"
	UpdatePhase     = "update"
	ValidationPhase = "validation"
)

// BatchSizeMetric is the weight of a sample's other metrics in a mean. A sample without it has the weight 1.
const BatchSizeMetric = "idlemesh.batch_size"

// These limit the operator Expression, together with kernel.MaxProgram and kernel.MaxStack.
const (
	MaxOperands   = 3
	ConstantBytes = 5 // of the instruction that pushes a number
)

// An Operator belongs to the domain idlemesh. Its node is encoded like those of aten; see package ops.
type Operator struct {
	Name   string
	Schema string // in PyTorch's notation
}

// Operators returns the operators that Python records or puts into a graph in place of several of PyTorch's.
func Operators() []Operator {
	const attention = "Tensor query, Tensor key, Tensor value, Tensor? mask, Tensor? noise, " +
		"bool causal, float scale, float dropout"
	return []Operator{
		{"Attention", "(" + attention + ") -> Tensor"},
		{"AttentionBackward", "(Tensor gradient, " + attention + ") -> (Tensor, Tensor, Tensor, Tensor)"},
		{"GeneratorState", "() -> Tensor"},
		{"CrossEntropy", "(Tensor logits, Tensor target, int ignore_index) -> (Tensor, Tensor)"},
		{"LinearCrossEntropy", "(Tensor input, Tensor weight, Tensor? bias, Tensor target, int ignore_index) -> " +
			"(Tensor, Tensor, Tensor, Tensor)"},

		// SwiGLU is silu(gate)·up, and its backward operator returns the gradients of gate and up.
		{"SwiGLU", "(Tensor gate, Tensor up) -> Tensor"},
		{"SwiGLUBackward", "(Tensor gradient, Tensor gate, Tensor up) -> (Tensor, Tensor)"},
		// Rotary is input·tables[0] + swapped·tables[1], where the halves of the input's last axis have changed places.
		{"Rotary", "(Tensor input, Tensor tables) -> Tensor"},
		// RMSNorm normalises the last axis, and its backward operator returns the gradient of input.
		{"RMSNorm", "(Tensor input, Tensor? weight, float eps) -> Tensor"},
		{"RMSNormBackward", "(Tensor gradient, Tensor input, Tensor? weight, float eps) -> Tensor"},
		// Norms returns a vector with the L2 norm of each tensor.
		{"Norms", "(Tensor[] tensors) -> Tensor"},
		// Round gives the elements the values of a format: bfloat16, float16, or float16_wide, which has the precision of
		// float16 and the range of float32. With in_place, it overwrites a variable.
		{"Round", "(Tensor self, str format, bool in_place) -> Tensor"},

		{"SGDStep", "(Tensor parameter, Tensor gradient, Tensor row, Tensor? state, bool in_place) -> (Tensor, Tensor)"},
		{"AdamWStep", "(Tensor parameter, Tensor gradient, Tensor row, Tensor state, bool in_place) -> (Tensor, Tensor)"},
		// WriteSlice overwrites a variable with source, from the position start of the axis dim on, and returns it.
		{"WriteSlice", "(Tensor self, Tensor source, Tensor start, int dim) -> Tensor"},
		// Check fails the run with a message if an element of failed is true. It runs even if nothing reads its result.
		{"Check", "(Tensor failed, int index, str message) -> Tensor"},
		// FromBits returns the float64 numbers that have the bits of some int64.
		{"FromBits", "(Tensor self) -> Tensor"},
		{"Detach", "(Tensor self) -> Tensor"},
		{"RequireFinite", "(Tensor self, Tensor[] checked, int memory) -> Tensor"},
	}
}
