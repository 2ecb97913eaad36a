// Package workload has command lists at the widths of Llama 3 8B, and their estimated times on some NVIDIA GPUs. A
// device report times the same lists, so it shows how good the estimates are. It is safe for concurrent use.
package workload

import (
	_ "embed"
	"encoding/json"
	"math/rand/v2"
	"strings"

	"idlemesh/gpu/kernel"
)

// A Workload is a list of commands. It can exceed the limits of a tenant's list, so it must go straight to a backend.
type Workload struct {
	Name string
	// Sizes has the bytes of the buffers, which the commands number from 1.
	Sizes []uint64
	// Setup fills the buffers with normal, finite numbers. They stay so however often Commands run.
	Setup, Commands []kernel.Command

	product kernel.Op // of the frozen layers
}

// FLOP returns the metered arithmetic of the commands.
func (w *Workload) FLOP() (flop uint64) {
	var checker kernel.Checker
	for i := range w.Commands {
		flop += checker.Cost(&w.Commands[i]).FLOP
	}
	return flop
}

// Bytes returns the device memory that w needs.
func (w *Workload) Bytes() (bytes uint64) {
	for _, size := range w.Sizes {
		bytes += size
	}
	return bytes
}

// TestEstimates in gpu/device/cuda writes this file.
//
//go:embed estimates.json
var estimates []byte

// Estimates returns the estimated microseconds of each workload, by card and then by name.
func Estimates() (all map[string]map[string]int) {
	if err := json.Unmarshal(estimates, &all); err != nil {
		panic(err) // The file is embedded and generated.
	}
	return all
}

// EstimatedSeconds returns the time of w on the GPU that a driver calls model, or zero if that has no estimate.
func (w *Workload) EstimatedSeconds(model string) float64 {
	for card, micros := range Estimates() {
		if strings.HasSuffix(model, " "+card) {
			return float64(micros[w.Name]) / 1e6
		}
	}
	return 0
}

// buffer adds a buffer of the given size. The command set, whose sizes and destination are filled in here, initialises
// it.
func (w *Workload) buffer(bytes uint64, set kernel.Command) kernel.Operand {
	w.Sizes = append(w.Sizes, bytes)
	set.Dst = kernel.Operand{Buffer: kernel.Buffer(len(w.Sizes))}
	set.M, set.N = 1, uint32(bytes/4)
	w.Setup = append(w.Setup, set)
	return set.Dst
}

func (w *Workload) filled(bytes uint64, word uint32) kernel.Operand {
	return w.buffer(bytes, kernel.Command{Op: kernel.Fill, Params: [10]uint32{kernel.FillBits: word}})
}

func (w *Workload) random(floats uint32) kernel.Operand {
	params := [10]uint32{kernel.RNGSeed: uint32(len(w.Sizes)), kernel.RandomDistribution: kernel.Normal}
	return w.buffer(4*uint64(floats), kernel.Command{Op: kernel.Random, Params: params})
}

// weights returns random weights. Regular ones would not pass the guard, and so would compute in float32.
func (w *Workload) weights(rows, columns uint32) kernel.Operand {
	t, word := kernel.Q4K, randomQ4KWord
	if w.product == kernel.GemmHalf {
		t, word = kernel.F16, randomHalves
	}
	words := rows * uint32(t.Format().Size(int(columns))) / 4
	o := w.filled(4*uint64(words), 0)
	at := func(word uint32) kernel.Operand { return kernel.Operand{Buffer: o.Buffer, Offset: 4 * uint64(word)} }
	const period = 11 * q4kWords // No row is a multiple of it.
	r := rand.New(rand.NewPCG(1, 2))
	for i := range uint32(period) {
		bits := [10]uint32{kernel.FillBits: word(r, i)}
		w.Setup = append(w.Setup, kernel.Command{Op: kernel.Fill, M: 1, N: 1, Dst: at(i), Params: bits})
	}
	for done := uint32(period); done < words; done *= 2 {
		w.Setup = append(w.Setup, kernel.Command{Op: kernel.Copy, M: 1, N: min(done, words-done), Dst: at(done), A: at(0)})
	}
	o.Type = t
	return o
}

// q4kWords is the size of a block of Q4_K.
const q4kWords = 36

// randomQ4KWord returns word i of some blocks whose weights lie evenly around zero.
func randomQ4KWord(r *rand.Rand, i uint32) uint32 {
	const scaleAndMinimum = 0x0f800400 // 2^-14, and 7.5 times that
	switch i % q4kWords {
	case 0:
		return scaleAndMinimum
	case 1, 2:
		return 0x08080808 // This gives each group the factor 8 for both.
	case 3:
		return 0x88888888
	}
	return r.Uint32() &^ (1 << 23) // No copy can take the word for a NaN.
}

// randomHalves returns two binary16 numbers with a magnitude between 2^-7 and 2^-5.
func randomHalves(r *rand.Rand, _ uint32) uint32 { return r.Uint32()&0x87ff87ff | 0x20002000 }

func (w *Workload) add(c kernel.Command) { w.Commands = append(w.Commands, c) }
