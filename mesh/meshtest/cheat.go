package meshtest

import (
	"context"
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"sync"

	"idlemesh/gpu/device"
	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/kernel"
	"idlemesh/sandbox"
	"idlemesh/sandbox/worker"
)

// A Cheat runs one kernel call in place of an honest CPU.
type Cheat func(Call) error

// A Call is a kernel call on a cheating device.
type Call struct {
	kernel.Command
	Run int // number of the run on this worker, from 1
	// These fields count the run's calls, matmuls and attention calls, up to and including this call.
	Index, Matmuls, Attentions int

	b         *cheatingBackend
	arguments *[]kernel.Command // of a launch; the pointer keeps a Call comparable
}

// Honest runs the call correctly.
func (c Call) Honest() error {
	return c.b.Backend.Launch(nil, append(slices.Clone(*c.arguments), c.Command))
}

// IsMatmul reports whether the call multiplies by weights.
func (c Call) IsMatmul() bool { return c.Op == kernel.GemmGGUF || c.Op == kernel.Gemm }

// Edit changes the bytes of the call's result, or of its weights. The same weights are changed only once.
func (c Call) Edit(weights bool, change func([]byte)) error {
	sizes, _ := c.Layout()
	o, b := c.Dst, make([]byte, sizes[0])
	if weights {
		if o, b = c.B, make([]byte, sizes[2]); c.b.edited[o] {
			return nil
		}
		c.b.edited[o] = true
	}
	err := c.b.Read(o.Buffer, o.Offset, b)
	change(b)
	return errors.Join(err, c.b.Write(o.Buffer, o.Offset, b))
}

// FlipBit returns a cheat that flips one bit of the result of one call in each run.
func FlipBit(index int) Cheat {
	return func(c Call) error {
		if err := c.Honest(); err != nil || c.Index != index {
			return err
		}
		return c.Edit(false, func(b []byte) { b[2] ^= 0x10 })
	}
}

// IsAddition reports whether a command is one of an Adder's.
func IsAddition(c kernel.Command) bool { return c.Op == kernel.Add && c.M == 1 && c.N == adderLength }

// WrongWhere returns a cheat for an Adder that changes the second element of each sum for which the condition holds.
// Unlike FlipBit, it makes the same errors in a run that has resumed from a snapshot.
func WrongWhere(condition func(sum int) bool) Cheat {
	return Cheat(func(c Call) error {
		if err := c.Honest(); err != nil {
			return err
		}
		return c.Edit(false, func(b []byte) {
			element := func(i int) float32 { return math.Float32frombits(binary.LittleEndian.Uint32(b[4*i:])) }
			if condition(int(element(0))) {
				binary.LittleEndian.PutUint32(b[4:], math.Float32bits(element(1)+1))
			}
		})
	}).When(func(c Call) bool { return IsAddition(c.Command) })
}

// WrongAt returns a cheat for an Adder that changes the second element of the given sum only.
func WrongAt(sum int) Cheat { return WrongWhere(func(x int) bool { return x == sum }) }

// FlipGradientBit returns a cheat that flips one bit of one gradient, just before the given optimiser call reads it.
func FlipGradientBit(update int) Cheat {
	return func(c Call) error {
		if c.Op != kernel.SGD && c.Op != kernel.AdamW {
			return c.Honest()
		} else if update--; update != 0 {
			return c.Honest()
		}
		gradient := c
		gradient.Dst = c.A
		return errors.Join(gradient.Edit(false, func(b []byte) { b[1] ^= 1 }), c.Honest())
	}
}

// When returns a cheat that is honest in all calls for which the condition is false.
func (cheat Cheat) When(condition func(Call) bool) Cheat {
	return func(c Call) error {
		if condition(c) {
			return cheat(c)
		}
		return c.Honest()
	}
}

// ModelCheats returns ways to cheat on a language model with Q8_0 weights, by name.
func ModelCheats() map[string]Cheat {
	const block = 34 // A block of Q8_0 is a 2-byte scale and 32 values.
	skip := Cheat(func(Call) error { return nil })
	withWeights := func(change func([]byte)) Cheat {
		return Cheat(func(c Call) error { return errors.Join(c.Edit(true, change), c.Honest()) }).When(Call.IsMatmul)
	}
	skipMatmuls := skip.When(func(c Call) bool { return c.IsMatmul() && c.Matmuls%3 == 0 })
	return map[string]Cheat{
		"noise": Cheat(func(c Call) error {
			return errors.Join(c.Honest(), c.Edit(false, func(b []byte) {
				for i := 0; i < len(b); i += 4 {
					b[i] ^= byte(i + c.Index) // This changes only the lowest 8 bits of each value.
				}
			}))
		}).When(Call.IsMatmul),
		"skipped-matmuls": skipMatmuls,
		"skipped-layer":   skip.When(func(c Call) bool { return c.Attentions%5 == 2 }),
		"q4-for-q8": withWeights(func(b []byte) {
			for i := range b {
				if i%block >= 2 {
					b[i] &^= 0x0f
				}
			}
		}),
		"another-model": withWeights(func(b []byte) {
			if len(b) > block {
				copy(b, slices.Concat(b[block:], b[:block]))
			}
		}),
		"large-jobs-only":     skipMatmuls.When(func(c Call) bool { return c.Index > 10_000 }),
		"after-earning-trust": skipMatmuls.When(func(c Call) bool { return c.Run > 12 }),
	}
}

// Open opens a CPU that cheats. It is a worker.OpenFunc.
func (cheat Cheat) Open(name string, quota uint64) (*device.Device, error) {
	if name == device.Replay {
		return device.Open(name, quota)
	}
	return device.New(cheat.Backend(quota), quota), nil
}

// Backend returns a CPU with the given memory that cheats.
func (cheat Cheat) Backend(quota uint64) device.Backend {
	return &cheatingBackend{Backend: cpu.New(quota), cheat: cheat, edited: map[kernel.Operand]bool{}}
}

// Start starts an in-process worker whose device cheats. It is a sandbox.StartFunc.
func (cheat Cheat) Start(ctx context.Context) (*sandbox.Process, error) {
	return worker.InProcessWith(ctx, cheat.Open)
}

// StartAsGPU starts an in-process worker whose device cheats, and says that it is not a CPU.
func (cheat Cheat) StartAsGPU(ctx context.Context) (*sandbox.Process, error) {
	return cheat.StartAs(kernel.Info{Model: "test", Backend: "test", VRAM: 1 << 30})(ctx)
}

// StartAs returns a function like Start for a device with the given description.
func (cheat Cheat) StartAs(info kernel.Info) sandbox.StartFunc {
	return func(ctx context.Context) (*sandbox.Process, error) {
		return worker.InProcessWith(ctx, func(_ string, quota uint64) (*device.Device, error) {
			return device.New(renamedBackend{cheat.Backend(quota), info}, quota), nil
		})
	}
}

type renamedBackend struct {
	device.Backend
	info kernel.Info
}

// Info implements device.Backend.
func (b renamedBackend) Info() kernel.Info { return b.info }

// A cheatingBackend passes each call to a Cheat. It assumes one run at a time, which frees its buffers when it ends.
type cheatingBackend struct {
	device.Backend
	cheat Cheat

	mu     sync.Mutex
	last   Call
	freed  bool
	edited map[kernel.Operand]bool
}

// Free implements device.Backend.
func (b *cheatingBackend) Free(buf kernel.Buffer) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.freed = true
	b.Backend.Free(buf)
}

// Launch implements device.Backend.
func (b *cheatingBackend) Launch(_ <-chan struct{}, cmds []kernel.Command) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.freed || b.last.Run == 0 {
		b.last, b.freed = Call{Run: b.last.Run + 1, b: b}, false
	}
	for _, call := range kernel.Calls(cmds) {
		b.last.Command, b.last.arguments = call[len(call)-1], new(call[:len(call)-1])
		b.last.Index++
		if b.last.IsMatmul() {
			b.last.Matmuls++
		} else if b.last.Op == kernel.Attention || b.last.Op == kernel.AttentionPaged {
			b.last.Attentions++
		}
		if err := b.cheat(b.last); err != nil {
			return err
		}
	}
	return nil
}
