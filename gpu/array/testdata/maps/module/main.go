// This module prints a report of package maps, or runs a kernel that fails.
package main

import (
	"fmt"
	"os"

	"idlemesh/gpu/array"
	"idlemesh/gpu/array/testdata/maps"
)

//idlemesh:kernel
func gather(i int, table []int32) int32 { return table[i] }

//idlemesh:kernel
func endless(i int) int {
	for i == 5 {
	}
	return i
}

func unmarked(i int) int { return i }

func main() {
	if len(os.Args) == 1 {
		fmt.Print(maps.Report())
		return
	}
	if os.Args[1] == "types" {
		fmt.Print(maps.TypesReport())
		return
	}
	if os.Args[1] == "loops" {
		compareLoops(os.Args[2], os.Args[3])
		return
	}
	if os.Args[1] == "unchecked" {
		table := array.FromSlice([]int32{1, 2, 3})
		array.Map(gather, 0, table)
		fmt.Println(table.Save("/out/table.npy"))
		array.Map(gather, array.Iota(4), table)
		return
	}
	fmt.Println(array.Map(gather, array.Iota(9), []int32{1, 2, 3}))
	fmt.Println(array.Map(endless, array.Iota(9)))
	fmt.Println(array.Map(unmarked, 1))
	fmt.Println(array.Map(gather, 2, []int32{1, 2, 3}))
}
