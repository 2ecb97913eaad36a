// Arrays runs one of five numerical programs on the .npy file /in/x, and writes /out/result.npy:
//
//	arrays [-n N] [-steps STEPS] kmeans|pricing|nbody|heat|filter
//
// With several steps, each applies the program to the result of the one before. Another node can resume between them.
package main

import (
	"flag"
	"log"

	"idlemesh/gpu/array"
	"idlemesh/sandbox/guest"
)

var programs = map[string]func(x *array.Array, n int) *array.Array{
	"kmeans": kmeans, "pricing": pricing, "nbody": nbody, "heat": heat, "filter": filter,
}

var (
	n     = flag.Int("n", 20, "iterations in each step, or paths for pricing")
	steps = flag.Uint64("steps", 1, "steps of nbody, heat or filter")
	x     *array.Array
	done  uint64
)

func start() {
	log.SetFlags(0)
	flag.Parse()
	if flag.NArg() != 1 || programs[flag.Arg(0)] == nil {
		log.Fatal("usage: arrays [-n N] [-steps STEPS] kmeans|pricing|nbody|heat|filter")
	}
	var err error
	x, err = array.Load("/in/x")
	check(err)
}

//lint:ignore U1000 The node calls it.
//go:wasmexport step
func step() bool {
	if done == 0 {
		start()
	}
	x = programs[flag.Arg(0)](x, *n)
	check(array.Eval(x))
	done++
	guest.Progress(done, *steps, "steps")
	if done < *steps {
		return true
	}
	writeOutputs()
	return false
}

//go:wasmexport write_outputs
func writeOutputs() { check(x.Save("/out/result.npy")) }

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {} // The node calls step.
