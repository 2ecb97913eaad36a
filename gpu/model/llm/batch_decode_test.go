package llm

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"testing"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/modeltest"
)

// A commandLog keeps the commands that are submitted to a device, and runs none.
type commandLog struct {
	modeltest.Device
	cmds []kernel.Command
}

func (d *commandLog) Submit(cmds []kernel.Command) (kernel.Event, error) {
	d.cmds = append(d.cmds, cmds...)
	return 1, nil
}

func TestReusedDecodeStepEqualsARecordedOne(t *testing.T) {
	for _, tc := range []struct {
		family string
		kv     KVType
	}{{"llama", KVF32}, {"llama", KVF16}, {"gemma2", KVF32}, {"qwen3moe", KVF32}} {
		t.Run(fmt.Sprint(tc), func(t *testing.T) {
			m := modeltest.Model{
				Family: tc.family, Dim: 32, Hidden: 32, Layers: 3, Heads: 2, KVHeads: 1, Head: 16, Vocab: 260, Type: gguf.Q4,
			}
			if tc.family == "qwen3moe" {
				m.Experts = 5
			}
			var file bytes.Buffer
			if err := m.Write(&file); err != nil {
				t.Fatal(err)
			}
			dev := &commandLog{Device: modeltest.NewDevice(t, file.Bytes())}
			b, err := BatchOptions{KV: tc.kv}.Open(dev, "model", func(string) (*io.SectionReader, error) {
				return io.NewSectionReader(bytes.NewReader(file.Bytes()), 0, int64(file.Len())), nil
			}, BatchLimits{Texts: 3, Context: 300, Cache: 1200})
			if err != nil {
				t.Fatal(err)
			}
			b.Kernels, b.Reference = kernel.LatestVersion, kernel.Reference{FLOPS: 3e9, Bandwidth: 7e9}

			// The sequences cross pages and a power of two, change their order, and become fewer.
			recordings := 0
			for _, positions := range [][]int{{14, 3, 254}, {15, 4, 255}, {5, 16, 40}, {17, 6, 256}, {257, 18, 7}, {19, 8}} {
				var chunks []Chunk
				for i, position := range positions {
					pages := make([]int32, Pages(position+1))
					for j := range pages {
						pages[j] = int32(70 - 20*i - j)
					}
					chunks = append(chunks, Chunk{Tokens: []int32{1}, Position: position, Pages: pages, Last: true})
				}
				previous := b.batchStep
				dev.cmds, b.Picos = nil, 0
				b.Forward(chunks, false)
				if b.batchStep != previous {
					recordings++
				}
				got, gotPicos := dev.cmds, b.Picos
				dev.cmds, b.Picos = nil, 0
				b.recordPass(chunks, false)
				b.flush()
				if b.Err != nil || len(got) == 0 || !slices.Equal(got, dev.cmds) || gotPicos != b.Picos {
					t.Fatalf("at %v, %d commands of %d ps differ from the %d recorded ones of %d ps (%v)",
						positions, len(got), gotPicos, len(dev.cmds), b.Picos, b.Err)
				}
			}
			if recordings != 3 {
				t.Errorf("the step was recorded %d times, want 3", recordings)
			}
		})
	}
}
