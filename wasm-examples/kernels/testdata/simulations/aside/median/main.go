// Command median smooths a large image of bytes, by taking the median of each 3 × 3 pixels several times.
package main

import (
	"log"

	"idlemesh/gpu/array"
)

const n, passes = 2048, 8

func middle(a, b, c uint8) uint8 { return max(min(a, b), min(max(a, b), c)) }

//idlemesh:kernel
func median(y, x int32, image []uint8) uint8 {
	if y == 0 || x == 0 || y == n-1 || x == n-1 {
		return image[y*n+x]
	}
	var low, mid, high [3]uint8
	for row := range int32(3) {
		i := (y+row-1)*n + x
		a, b, c := image[i-1], image[i], image[i+1]
		low[row], mid[row], high[row] = min(a, b, c), middle(a, b, c), max(a, b, c)
	}
	return middle(max(low[0], low[1], low[2]), middle(mid[0], mid[1], mid[2]), min(high[0], high[1], high[2]))
}

func main() {
	image, err := array.LoadExact("/in/d/noisy.npy")
	if err != nil {
		log.Fatal(err)
	}
	for range passes {
		image = array.Map(median, array.Iota(n, 1), array.Iota(n), image)
	}
	if err := image.Save("/out/r.npy"); err != nil {
		log.Fatal(err)
	}
}
