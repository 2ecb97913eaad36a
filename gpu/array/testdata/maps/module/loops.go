package main

import (
	"fmt"
	"strconv"

	"idlemesh/gpu/array/testdata/loops"
)

// compareLoops prints how the loops of some seeds differ from their Scans.
func compareLoops(first, count string) {
	seed, _ := strconv.ParseUint(first, 10, 64)
	n, _ := strconv.ParseUint(count, 10, 64)
	for i := range n {
		if difference := loops.Difference(seed + i); difference != "" {
			fmt.Printf("seed %d: %s\n", seed+i, difference)
		}
	}
	fmt.Println(n, "loops compared")
}
