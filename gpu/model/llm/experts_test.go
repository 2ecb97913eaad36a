package llm_test

import (
	"bytes"
	"io"
	"slices"
	"testing"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/modeltest"
)

type readCounter struct {
	modeltest.Device
	reads int
}

func (d *readCounter) Read(b kernel.Buffer, off uint64, p []byte) error {
	d.reads++
	return d.Device.Read(b, off, p)
}

func TestRoutingOnTheDeviceGivesTheSameLogitsWithoutReads(t *testing.T) {
	for _, family := range []string{"qwen3moe", "gemma4", "gpt-oss"} {
		t.Run(family, func(t *testing.T) { compareRouting(t, family) })
	}
}

func compareRouting(t *testing.T, family string) {
	mixture := narrow(family, gguf.Q4)
	mixture.Experts = 5
	file := bytesOf(t, mixture)
	// The prompt of 30 tokens has too many rows for a grouped matmul, and the others do not.
	passes := []int{30, 7, 1, 1, 1}
	run := func(v kernel.Version) (logits []float32, reads []int) {
		dev := &readCounter{Device: modeltest.NewDevice(t, file)}
		m, err := llm.LoadInput(dev, "model", io.NewSectionReader(bytes.NewReader(file), 0, int64(len(file))), 48)
		if err != nil {
			t.Fatal(err)
		}
		m.Kernels = v
		for i, n := range passes {
			tokens := make([]int32, n)
			for j := range tokens {
				tokens[j] = int32((50*i + 7*j) % mixture.Vocab)
			}
			dev.reads = 0
			if _, err := m.Next(tokens, llm.SamplingParams{}); err != nil {
				t.Fatal(err)
			}
			reads = append(reads, dev.reads)
			row, err := m.Logits()
			if err != nil {
				t.Fatal(err)
			}
			logits = append(logits, row...)
		}
		return logits, reads
	}
	want, onHost := run(kernel.BaseVersion)
	got, onDevice := run(6)
	if !slices.Equal(got, want) {
		t.Error("the logits differ")
	}
	if !slices.Equal(onHost, []int{5, 5, 5, 5, 5}) || !slices.Equal(onDevice, []int{3, 1, 1, 1, 1}) {
		t.Errorf("%v reads on the host and %v on the device", onHost, onDevice)
	}
}
