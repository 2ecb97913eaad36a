// Command hotspot simulates the temperature of a chip on a large grid, like Rodinia's program of that name.
package main

import (
	"log"

	"idlemesh/gpu/array"
)

const n, steps, ambient = 1024, 30, 80

//idlemesh:kernel
func step(y, x int32, power float32, heat []float32) float32 {
	here := heat[y*n+x]
	vertical := heat[max(y-1, 0)*n+x] + heat[min(y+1, n-1)*n+x] - 2*here
	horizontal := heat[y*n+max(x-1, 0)] + heat[y*n+min(x+1, n-1)] - 2*here
	return here + 0.5*(power+0.2*vertical+0.25*horizontal+0.01*(ambient-here))
}

func main() {
	power, err := array.Load("/in/d/power.npy")
	if err != nil {
		log.Fatal(err)
	}
	heat := array.Full(float32(ambient), n, n)
	for range steps {
		heat = array.Map(step, array.Iota(n, 1), array.Iota(n), power, heat)
	}
	if err := heat.Save("/out/r.npy"); err != nil {
		log.Fatal(err)
	}
}
