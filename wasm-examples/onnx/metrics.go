package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os"
	"strconv"
	"strings"

	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/job"
	"idlemesh/sandbox/guest"
)

// A result is what some samples of a model with metrics add to the task's outputs.
type result struct {
	lines   []byte
	tensors [][]byte // pieces of job.TensorsFile
}

func (t *task) resultOf(position int, outputs []onnx.Tensor) (r result, err error) {
	if r.lines, err = t.report(outputs); err == nil {
		r.tensors, err = job.EncodeTensors(position, outputs)
	}
	return r, err
}

// record takes the outputs of the sample that a task without a pool has just finished. The variables have changed, so
// it prints the sample's line whatever else fails.
func (t *task) record(position int, outputs []onnx.Tensor) error {
	r, err := t.resultOf(position, outputs)
	if err == nil {
		err = t.tensors.append(r.tensors)
	}
	if err == nil {
		t.tensors.commit()
	}
	return errors.Join(err, t.print(r.lines), t.kept.observe(r.lines, t.done == t.samples.count))
}

// report passes a sample's metrics to the node, and returns them as one line, such as {"train":{"loss":0.25}}. JSON has
// no numbers that are not finite, so those are the strings "NaN", "+Inf" and "-Inf".
func (t *task) report(outputs []onnx.Tensor) (line []byte, _ error) {
	values, err := outputs[0].Float64s()
	if err != nil {
		return nil, err
	}
	lines := strings.Split(string(outputs[1].Data), "\n")
	phase, names := lines[0], lines[1:]
	if len(names) != len(values) {
		return nil, fmt.Errorf("the model has %d metrics, but %d names for them", len(values), len(names))
	}
	bits := 32
	if outputs[0].Type == onnx.Float64 {
		bits = 64
	}
	fields := make([]string, len(names))
	for i, name := range names {
		value := values[i]
		text := strconv.FormatFloat(value, 'g', -1, bits)
		if math.IsNaN(value) || math.IsInf(value, 0) {
			text = quoted(text)
		}
		fields[i] = quoted(name) + ":" + text
		if name != job.BatchSizeMetric {
			guest.Metric(name, value)
		}
	}
	if len(names) > 0 {
		t.progress = fmt.Sprintf("steps, %s %.4g", names[0], values[0])
	}
	return fmt.Appendf(nil, "{%s:{%s}}\n", quoted(phase), strings.Join(fields, ",")), nil
}

// print reports the task's progress, and prints the lines of the samples that it has just finished.
func (t *task) print(lines []byte) error {
	guest.Progress(uint64(t.done), uint64(t.samples.count), t.progress)
	_, err := os.Stdout.Write(lines)
	return err
}

func quoted(text string) string {
	encoded, _ := json.Marshal(text) // A string always has an encoding.
	return string(encoded)
}
