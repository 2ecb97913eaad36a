// Eigen finds the largest eigenvalue of a Hilbert matrix by power iteration: eigen [SIZE [STEPS]].
//
// It divides the matrix's rows among the task's GPUs, which multiply their parts at the same time, so submit it with
// --gpus N. It exports step, so another node can resume it from a snapshot.
package main

import (
	"fmt"
	"math"
	"os"
	"strconv"
	"unsafe"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/kernel/op"
	"idlemesh/sandbox/guest"
)

// A part is the rows of the matrix that one GPU holds.
type part struct {
	from, to                int
	matrix, vector, product kernel.Buffer
	done                    kernel.Event
}

var (
	device guest.Device
	parts  []part
	vector []float32
	left   int // steps
)

// start creates the matrix. Buffers are created on the device that SetDevice has chosen.
func start() {
	size, n := argument(1, 512), guest.DeviceCount()
	left = argument(2, 20)
	if size < n {
		check(fmt.Errorf("a matrix of %d rows cannot be divided among %d GPUs", size, n))
	}
	vector = make([]float32, size)
	vector[0] = 1
	for i := range n {
		check(guest.SetDevice(i))
		p := part{from: i * size / n, to: (i + 1) * size / n}
		p.matrix, p.vector, p.product = alloc((p.to-p.from)*size), alloc(size), alloc(p.to-p.from)
		row := make([]float32, size)
		for r := p.from; r < p.to; r++ {
			for c := range row {
				row[c] = 1 / float32(r+c+1)
			}
			check(device.Write(p.matrix, uint64(4*(r-p.from)*size), bytesOf(row)))
		}
		info, err := device.Info()
		check(err)
		fmt.Printf("rows %d to %d are on %s\n", p.from, p.to-1, info.Model)
		parts = append(parts, p)
	}
}

//go:wasmexport step
func step() bool {
	if parts == nil {
		start()
	}
	for i := range parts {
		p := &parts[i]
		check(device.Write(p.vector, 0, bytesOf(vector)))
		var err error
		p.done, err = op.SubmitAll(device, op.Gemm{Dst: op.At(p.product), A: op.At(p.vector), B: op.At(p.matrix),
			TransB: true, M: 1, N: uint32(p.to - p.from), K: uint32(len(vector))}.Command())
		check(err)
	}
	for _, p := range parts { // Waiting only after all have started keeps every GPU busy.
		check(device.Wait(p.done))
		check(device.Read(p.product, 0, bytesOf(vector[p.from:p.to])))
	}
	norm := normalize(vector)
	if left--; left == 0 {
		fmt.Printf("the largest eigenvalue is %.4f\n", norm)
	}
	return left > 0
}

// normalize scales v to length one and returns its previous length.
func normalize(v []float32) float64 {
	var sum float64
	for _, x := range v {
		sum += float64(x) * float64(x)
	}
	norm := math.Sqrt(sum)
	for i := range v {
		v[i] /= float32(norm)
	}
	return norm
}

func alloc(floats int) kernel.Buffer {
	b, err := device.Alloc(4 * uint64(floats))
	check(err)
	return b
}

func bytesOf(v []float32) []byte {
	return unsafe.Slice((*byte)(unsafe.Pointer(unsafe.SliceData(v))), 4*len(v))
}

func argument(i, otherwise int) int {
	if i >= len(os.Args) {
		return otherwise
	}
	n, err := strconv.Atoi(os.Args[i])
	if err != nil || n < 1 {
		fmt.Fprintln(os.Stderr, "eigen: want a positive number, not", os.Args[i])
		os.Exit(2)
	}
	return n
}

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "eigen:", err)
		os.Exit(1)
	}
}

// main runs all steps when the program is built as a command.
func main() {
	for step() {
	}
}
