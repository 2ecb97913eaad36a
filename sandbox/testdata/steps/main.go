// Module steps exports step and carries every kind of state from one step to the next: goroutines,
// maps, open files, device memory and the RNG.
package main

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"io"
	"os"
	"strconv"
	"time"

	"idlemesh/gpu/kernel"
	"idlemesh/sandbox/guest"
)

var (
	n       int
	sums    = map[string]uint64{}
	ask     = make(chan int)
	heap    [][]byte
	scratch []byte
	log     *os.File // unlinked but still open
	out     *os.File
	in      *os.File
	dev     guest.Device
	a, b    kernel.Buffer
	fixed   kernel.Buffer
	spare   kernel.Buffer // scratch; zero without device requests
	most    = 8
)

func init() {
	go func() {
		for v := range ask {
			ask <- v * v
		}
	}()
	if len(os.Args) > 1 {
		most = must(strconv.Atoi(os.Args[1]))
	}
	if len(os.Args) > 2 { // The optional second argument is the amount of non-zero memory to allocate, in MB.
		heap = append(heap, bytes.Repeat([]byte("data"), must(strconv.Atoi(os.Args[2]))*250_000))
	}
	ok(os.MkdirAll("/out/deep/er", 0o700))
	out = must(os.Create("/out/deep/er/text"))
	log = must(os.Create("/tmp/log"))
	ok(os.Remove("/tmp/log"))
	in = must(os.Open("/in/lines"))
	a, b = must(dev.Alloc(64)), must(dev.Alloc(64))
	dev.Free(must(dev.Alloc(4)))
	fixed = must(dev.FromInput("lines", 0, 64))
	ok(dev.Write(a, 0, make([]byte, 64)))
	scratch = make([]byte, 1<<20)
	if guest.HasDeviceRequests() {
		makeRequests()
	}
}

const spareSize = 16 << 20

func makeRequests() {
	spare = must(dev.Alloc(spareSize))
	ok(dev.MarkScratch(spare))
	ok(os.WriteFile("/out/state", []byte("header"), 0o600))
	ok(dev.AppendToOutput("/out/state", a, 4, 60))
	dev.Free(a) // The node must refuse this.
	if os.Getenv("APPEND_SCRATCH") != "" {
		ok(dev.AppendToOutput("/out/state", spare, 0, spareSize))
	}
	for i, err := range []error{
		dev.AppendToOutput("/out/missing", a, 0, 4), dev.AppendToOutput("/out/deep", a, 0, 4),
		dev.AppendToOutput("/in/lines", a, 0, 4), dev.AppendToOutput("/out/../in/lines", a, 0, 4),
		dev.AppendToOutput("/out/state", a, 4, 61), dev.AppendToOutput("/out/state", a, 1<<64-1, 2),
		dev.AppendToOutput("/out/state", a, 0, 0), dev.AppendToOutput("/out/state", 99, 0, 4),
		dev.Write(0, guest.MarkScratchRequest, nil), dev.Write(0, 99, make([]byte, 4)),
	} {
		if err == nil {
			panic(fmt.Sprint("invalid request ", i, " was accepted"))
		}
	}
}

func useScratch() {
	all, sum := kernel.Operand{Buffer: spare}, kernel.Operand{Buffer: a}
	if os.Getenv("READ_SCRATCH") != "" {
		must(dev.Submit([]kernel.Command{{Op: kernel.Copy, Dst: sum, A: all, M: 1, N: 16}}))
	}
	must(dev.Submit([]kernel.Command{{Op: kernel.Fill, Dst: all, M: 1, N: spareSize / 4, Params: [10]uint32{0x7e << 24}}}))
}

//go:wasmexport step
func step() bool {
	n++
	ask <- n
	sums[fmt.Sprint("key", n%5)] += uint64(<-ask)
	var dice [4]byte
	must(rand.Read(dice[:]))
	line := make([]byte, 9)
	must(io.ReadFull(in, line))
	scratch[n*1000] = dice[0]
	heap = append(heap, make([]byte, 100_000))
	fmt.Printf("step %d: %v %x %q %d\n", n, sums, dice, line, time.Now().UnixNano())
	fmt.Fprintln(out, "line", n)
	must(log.Write(dice[:]))
	guest.Log(guest.Info, fmt.Sprint("done ", n))
	guest.Metric("steps", float64(n))
	of := func(b kernel.Buffer) kernel.Operand { return kernel.Operand{Buffer: b} }
	ok(dev.Wait(must(dev.Submit([]kernel.Command{
		{Op: kernel.Add, Dst: of(b), A: of(a), B: of(fixed), M: 1, N: 16},
		{Op: kernel.Add, Dst: of(a), A: of(a), B: of(b), M: 1, N: 16},
	}))))
	if spare != 0 {
		useScratch()
	}
	if n < most {
		return true
	}
	sum := make([]byte, 64)
	ok(dev.Read(a, 0, sum))
	must(log.Seek(0, io.SeekStart))
	fmt.Printf("%x %x\n", sum, must(io.ReadAll(log)))
	ok(out.Close())
	return false
}

// writeOutputs saves buffer a, and whether the device took a kernel. If it did, the function also saves what the
// next step would make of a, and then fails.
//
//go:wasmexport write_outputs
func writeOutputs() {
	sum := make([]byte, 64)
	ok(dev.Read(a, 0, sum))
	of := func(b kernel.Buffer) kernel.Operand { return kernel.Operand{Buffer: b} }
	_, err := dev.Submit([]kernel.Command{{Op: kernel.Fill, Dst: of(b), M: 1, N: 16}})
	ok(os.WriteFile("/out/sum", fmt.Appendf(nil, "%x %v", sum, err == nil), 0o600))
	if err != nil {
		return
	}
	next := must(dev.Alloc(64))
	ok(dev.Wait(must(dev.Submit([]kernel.Command{
		{Op: kernel.Add, Dst: of(next), A: of(a), B: of(fixed), M: 1, N: 16},
		{Op: kernel.Add, Dst: of(a), A: of(a), B: of(next), M: 1, N: 16},
	}))))
	ok(dev.Read(a, 0, sum))
	ok(os.WriteFile("/out/next", fmt.Appendf(nil, "%x", sum), 0o600))
	panic("the files so far must be kept")
}

func main() {}

func must[T any](v T, err error) T {
	ok(err)
	return v
}

func ok(err error) {
	if err != nil {
		panic(err)
	}
}
