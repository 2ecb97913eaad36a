package cpu

import (
	"runtime"
	"testing"

	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
)

// A tileByTile device runs each tile of an attention as a command of its own.
type tileByTile struct{ *Backend }

func (d tileByTile) Launch(stop <-chan struct{}, cmds []kernel.Command) error {
	return d.Backend.Launch(stop, cmds[0].SDPAParts(0))
}

func TestSDPAHasTheSameBitsInPartsAndOnManyThreads(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(5))
	d := New(0)
	defer d.Close()
	s := selftest.SDPA{
		Sequences: 2, Tokens: 260, Heads: 6, KVHeads: 2, Dim: 4, Rows: 260, Flags: kernel.Causal, Dropout: 0.1,
	}
	for _, command := range s.Commands() {
		c := selftest.NewCase(selftest.Describe(command), selftest.Ordinary, command)
		want, err := c.Run(tileByTile{d})
		if err != nil {
			t.Fatal(err)
		}
		if got, err := c.Run(d); err != nil || selftest.Compare(got, want, 0) != nil {
			t.Errorf("%s: the whole differs from its parts: %v", c.Name, err)
		}
	}
}
