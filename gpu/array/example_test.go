package array_test

import (
	"fmt"

	"idlemesh/gpu/array"
)

func Example() {
	x := array.FromSlice([]float32{1, 10, 2, 20, 6, 60}, 3, 2)
	fmt.Println(x.Sub(x.Mean(0)))
	fmt.Println(x.At(x.At(":, 0").Greater(1), -1))
	// Output:
	// [[-2 -20]
	//  [-1 -10]
	//  [3 30]]
	// [20 60]
}
