//go:build !wasip1

package guest

import (
	"encoding/binary"
	"errors"
	"math"
	"os"
	"path/filepath"
	"testing"

	"idlemesh/gpu/kernel"
)

func TestNativeDeviceComputesAndRefusesLikeANode(t *testing.T) {
	var d Device
	file := filepath.Join(t.TempDir(), "input")
	errFile := os.WriteFile(file, append([]byte("head"), make([]byte, 16)...), 0o600)
	input, errInput := d.FromInput(file, 4, 0)
	output, errAlloc := d.Alloc(16)
	softmax := func(to kernel.Buffer, n uint32) error {
		c := kernel.Command{Op: kernel.Softmax, M: 1, N: n, Dst: kernel.Operand{Buffer: to}, A: kernel.Operand{Buffer: input}}
		event, err := d.Submit([]kernel.Command{c})
		if err != nil {
			return err
		}
		return d.Wait(event)
	}
	word := make([]byte, 4)
	if err := errors.Join(errFile, errInput, errAlloc, softmax(output, 4), d.Read(output, 0, word)); err != nil {
		t.Fatal(err)
	}
	if got := math.Float32frombits(binary.LittleEndian.Uint32(word)); got != 0.25 {
		t.Errorf("the softmax of four zeros begins with %v", got)
	}
	_, errEmpty := d.Alloc(0)
	_, errRange := d.FromInput(file, 4, 17)
	refusals := map[string]error{
		"an empty buffer":               errEmpty,
		"a range beyond the file":       errRange,
		"a read beyond the buffer":      d.Read(output, 13, word),
		"a kernel beyond the buffer":    softmax(output, 5),
		"a write to an input":           d.Write(input, 0, word),
		"a kernel that writes an input": softmax(input, 4),
		"an unknown event":              d.Wait(math.MaxUint64),
		"a second device":               SetDevice(1),
	}
	d.Free(input)
	d.Free(output)
	refusals["a freed buffer"] = d.Read(output, 0, word)
	for what, err := range refusals {
		if err == nil {
			t.Errorf("%s is accepted", what)
		}
	}
}
