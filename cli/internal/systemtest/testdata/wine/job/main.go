// Job computes x·y + 0.5 on the device, for more numbers than one half of the CUDA staging buffer holds. It checks
// every result, and prints a hash of them all.
package main

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"log"
	"math"

	"idlemesh/gpu/kernel"
	"idlemesh/sandbox/guest"
)

const rows, columns = 1100, 1000

func main() {
	var dev guest.Device
	x, got := make([]byte, 4*rows*columns), make([]byte, 4*rows*columns)
	for i := range rows * columns {
		binary.LittleEndian.PutUint32(x[4*i:], math.Float32bits(float32(i)/7))
	}
	a, errA := dev.Alloc(uint64(len(x)))
	b, errB := dev.Alloc(4 * columns)
	if err := errors.Join(errA, errB, dev.Write(a, 0, x), dev.Write(b, 0, x[:4*columns])); err != nil {
		log.Fatal(err)
	}
	matrix, row := kernel.Operand{Buffer: a}, kernel.Operand{Buffer: b}
	_, err := dev.Submit([]kernel.Command{
		{Op: kernel.Mul, Flags: kernel.ByRow, M: rows, N: columns, Dst: matrix, A: matrix, B: row},
		{Op: kernel.Fill, M: 1, N: columns, Dst: row, Params: [10]uint32{math.Float32bits(0.5)}},
		{Op: kernel.Add, Flags: kernel.ByRow, M: rows, N: columns, Dst: matrix, A: matrix, B: row},
	})
	if err := errors.Join(err, dev.Read(a, 0, got)); err != nil {
		log.Fatal(err)
	}
	for i := range rows * columns {
		want := float32(float32(i)/7*(float32(i%columns)/7)) + 0.5
		if v := math.Float32frombits(binary.LittleEndian.Uint32(got[4*i:])); v != want {
			log.Fatalf("element %d is %v, want %v", i, v, want)
		}
	}
	fmt.Printf("%x\n", sha256.Sum256(got))
}
