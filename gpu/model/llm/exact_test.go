package llm_test

import (
	"bytes"
	"crypto/sha256"
	"flag"
	"fmt"
	"hash"
	"io"
	"os"
	"testing"

	"idlemesh/gpu/device"
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/modeltest"
)

var (
	deviceName = flag.String("device", "cpu", "device on which the tests of exactness run")
	smolLM     = flag.String("smollm", "", "path of SmolLM2-135M-Instruct, converted with --quantize q4_k_m")
)

// A logitsHasher is a device that hashes the logits from which each token is sampled.
type logitsHasher struct {
	modeltest.Device
	sum hash.Hash
}

func (d logitsHasher) Submit(cmds []kernel.Command) (kernel.Event, error) {
	ev, err := d.Device.Submit(cmds)
	if last := cmds[len(cmds)-1]; err == nil && last.Op == kernel.Sample {
		logits := make([]byte, 4*last.N)
		err = d.Read(last.A.Buffer, last.A.Offset, logits)
		d.sum.Write(logits)
	}
	return ev, err
}

// checkLogits generates text on the device under test, and compares it and the bits of all its logits with recorded
// ones.
func checkLogits(t *testing.T, file []byte, prompt string, steps int, wantText, wantDigest string) {
	device, err := device.Open(*deviceName, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer device.Close()
	session := device.Session(0, kernel.Reference{})
	defer session.Close()
	d := logitsHasher{modeltest.Device{Session: session, Input: file}, sha256.New()}
	m, err := llm.LoadInput(d, "model", io.NewSectionReader(bytes.NewReader(file), 0, int64(len(file))), steps)
	if err != nil {
		t.Fatal(err)
	}
	text := ""
	_, err = llm.Generate(m, m.Tokenizer, prompt, steps, llm.SamplingParams{}, func(piece string, _ int) error {
		text += piece
		return nil
	})
	digest := fmt.Sprintf("%.8x", d.sum.Sum(nil))
	t.Logf("%s: %s", device.Hardware(), digest)
	if err != nil || text != prompt+wantText || digest != wantDigest {
		t.Errorf("got %q with logits %s, want %q with %s: %v", text, digest, prompt+wantText, wantDigest, err)
	}
}

func TestExactLogitsOfStories(t *testing.T) {
	dir := models(t)
	for _, tc := range []struct {
		name   string
		typ    gguf.Type
		digest string
	}{
		{"F32", gguf.F32, "adb5866d5ffc4ae9"},
		{"F16", gguf.F16, "3ee14444f43a76d9"},
		{"Q8_0", gguf.Q8, "305e918ec98be6aa"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			checkLogits(t, modeltest.Stories(t, dir, tc.typ), "Once upon a time, there was", 14,
				" a little girl named Lily", tc.digest)
		})
	}
}

// The file has Q4_K, Q5_0, Q6_K and Q8_0 weights.
func TestExactLogitsOfSmolLM(t *testing.T) {
	if *smolLM == "" {
		t.Skip("requires the flag -smollm; run .ci/campaign gpu exactness")
	}
	file, err := os.ReadFile(*smolLM)
	if err != nil {
		t.Fatal(err)
	}
	checkLogits(t, file, "The three longest rivers are", 9, " the longest rivers in", "0fa7c6ce190fa435")
}
