package job

import (
	"fmt"
	"strconv"

	"idlemesh/gpu/internal/runner/contract"
	"idlemesh/gpu/model/onnx"
)

const (
	// TensorOutput, followed by 0, 1 and so on, names the outputs that a model may have after those of its metrics.
	TensorOutput = contract.TensorOutput
	// TensorsFile is the job output that holds the non-empty ones of all samples. It starts with TensorsMagic.
	TensorsFile  = contract.TensorsFile
	TensorsMagic = contract.TensorsMagic
	// TensorBlockBytes is the unit in which the runner allocates device memory for that file.
	TensorBlockBytes = 4 << 20
)

const metricOutputs = 2

// ReportsMetrics reports whether the model's outputs are MetricsOutput, MetricNamesOutput and any TensorOutput.
func (j *Job) ReportsMetrics() bool {
	outputs := j.Model.Outputs
	if len(outputs) < metricOutputs || outputs[0].Name != MetricsOutput || outputs[1].Name != MetricNamesOutput {
		return false
	}
	for i, output := range outputs[metricOutputs:] {
		if output.Name != TensorOutput+strconv.Itoa(i) {
			return false
		}
	}
	return true
}

// ReportsTensors reports whether the model reports metrics, and has a TensorOutput.
func (j *Job) ReportsTensors() bool {
	return len(j.Model.Outputs) > metricOutputs && j.ReportsMetrics()
}

// EncodeTensors returns the pieces that a sample adds to TensorsFile, given all outputs of a model that reports
// metrics. They share memory with the outputs.
func EncodeTensors(position int, outputs []onnx.Tensor) (pieces [][]byte, _ error) {
	if len(outputs) > metricOutputs+contract.MaxTensorOutputs {
		return nil, fmt.Errorf("a sample can return at most %d tensors", contract.MaxTensorOutputs)
	}
	for i, t := range outputs[metricOutputs:] {
		if len(t.Data) == 0 {
			continue
		}
		fields := contract.TensorHeader{Sample: uint64(position), Output: uint16(i), Axes: uint8(len(t.Shape))}
		switch t.Type {
		case onnx.Float32:
		case onnx.Int64, onnx.Float64:
			fields.Type = uint8(t.Type)
		default:
			return nil, fmt.Errorf("the output %s is %v, but must be float32, float64 or int64", t.Name, t.Type)
		}
		header := contract.Append(nil, fields)
		for _, size := range t.Shape {
			header = contract.Append(header, contract.Axis{Size: uint32(size)})
		}
		pieces = append(pieces, header, t.Data)
	}
	return pieces, nil
}
