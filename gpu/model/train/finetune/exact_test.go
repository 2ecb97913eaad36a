package finetune_test

import (
	"bytes"
	"crypto/sha256"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"os"
	"testing"

	"idlemesh/gpu/device"
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/train/finetune"
)

var (
	deviceName = flag.String("device", "cpu", "device on which TestExactAdapterOfSmolLM runs")
	smolLM     = flag.String("smollm", "", "path of SmolLM2-135M-Instruct, converted with --quantize q4_k_m")
)

// The examples are short, so that a CPU can run the GPU's kernels. Their lengths give passes with one bucket and with
// two.
const shortExamples = `{"prompt": "Sky:", "completion": " blue"}
{"prompt": "Snow:", "completion": " white"}
{"prompt": "A lemon is", "completion": " very sour"}
`

// The file has Q4_K, Q5_0, Q6_K and Q8_0 weights.
func TestExactAdapterOfSmolLM(t *testing.T) {
	if *smolLM == "" {
		t.Skip("requires the flag -smollm; run .ci/campaign gpu exactness")
	}
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	file, err := os.ReadFile(*smolLM)
	check(err)
	device, err := device.Open(*deviceName, 0)
	check(err)
	defer device.Close()
	session := device.Session(0, kernel.Reference{})
	defer session.Close()
	o, err := finetune.ParseOptions(flag.NewFlagSet("", flag.ContinueOnError), []string{"-batch", "2", "-length", "16"})
	check(err)
	o.Kernels = kernel.LatestVersion
	inputs := map[string][]byte{finetune.InputDir + "model": file, finetune.InputDir + "data": []byte(shortExamples)}
	r, err := finetune.Load(modeltest.Device{Session: session, Input: file}, func(path string) (*io.SectionReader, error) {
		if inputs[path] == nil {
			return nil, fs.ErrNotExist
		}
		return io.NewSectionReader(bytes.NewReader(inputs[path]), 0, int64(len(inputs[path]))), nil
	}, o)
	check(err)
	_, err = r.Tokenize()
	check(err)
	for i := range 20 {
		step, err := r.Step()
		check(err)
		t.Logf("step %d: loss %v on %d tokens", i+1, step.Loss, step.Tokens)
	}
	outputs, err := r.Outputs()
	check(err)
	sum := sha256.New()
	check(outputs[0].Write(sum))
	const want = "9682d963a143cf2c"
	digest := fmt.Sprintf("%.8x", sum.Sum(nil))
	t.Logf("%s: %s", device.Hardware(), digest)
	if digest != want {
		t.Errorf("%s has the digest %s, want %s", outputs[0].Name, digest, want)
	}
}
