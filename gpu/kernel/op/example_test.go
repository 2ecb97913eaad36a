package op_test

import (
	"encoding/binary"
	"fmt"
	"log"
	"math"

	"idlemesh/gpu/kernel/op"
	"idlemesh/sandbox/guest"
)

func Example() {
	var device guest.Device
	buffer, err := device.Alloc(4)
	if err != nil {
		log.Fatal(err)
	}
	defer device.Free(buffer)

	x := op.At(buffer)
	atLeastTwo := op.LoadA(0).Combine(op.BinaryMax, op.Constant(2))
	_, err = op.SubmitAll(device,
		op.Fill{Dst: x, Rows: 1, Cols: 1, Value: 3}.Command(),
		op.Unary{Dst: x, X: x, Rows: 1, Cols: 1, Func: op.UnaryReLU}.Command(),
		op.Expression{Dst: x, A: x, Shape: [4]uint32{1, 1, 1, 1}, Expr: atLeastTwo}.Command(),
	)
	if err != nil {
		log.Fatal(err)
	}

	result := make([]byte, 4)
	if err := device.Read(buffer, 0, result); err != nil {
		log.Fatal(err)
	}
	fmt.Println(math.Float32frombits(binary.LittleEndian.Uint32(result)))
	// Output: 3
}
