// Render is a path tracer whose kernel is written in Go. It writes /out/picture.png:
//
//	render [-width W] [-height H] [-samples N]
//
// Each shard renders one frame of a circle around the scene. Each step adds some samples to every pixel, and another
// node can resume between steps.
package main

import (
	"bytes"
	"flag"
	"image"
	"image/color"
	"image/png"
	"log"
	"math"
	"os"

	"idlemesh/gpu/array"
	"idlemesh/sandbox/guest"
)

const (
	samplesPerStep = 8
	maxSide        = 8192
)

var (
	width   = flag.Int("width", 640, "pixels in a row")
	height  = flag.Int("height", 240, "rows")
	samples = flag.Int("samples", 128, "paths for each pixel")
	light   *array.Array // the sum of the samples so far, with the shape [height, width, 3]
	done    int
)

func start() {
	log.SetFlags(0)
	flag.Parse()
	if flag.NArg() > 0 || min(*width, *height, *samples) < 1 || max(*width, *height) > maxSide {
		log.Fatalf("usage: render [-width W] [-height H] [-samples N]; all are positive, and a side is at most %d", maxSide)
	}
	light = array.Zeros(*height, *width, 3)
}

//lint:ignore U1000 The node calls it.
//go:wasmexport step
func step() bool {
	if done == 0 {
		start()
	}
	frame, frames := guest.Shard()
	view := orbit(float64(frame)/float64(frames), *width, *height)
	n := min(samplesPerStep, *samples-done)
	light = light.Add(array.Map(pixel, array.Iota(*width), array.Iota(*height, 1), done, n, view, scene()))
	check(array.Eval(light))
	done += n
	guest.Progress(uint64(done), uint64(*samples), "samples")
	if done < *samples {
		return true
	}
	writeOutputs()
	return false
}

// writeOutputs saves the picture so far, which "job result --latest" can therefore fetch from a running job.
//
//go:wasmexport write_outputs
func writeOutputs() {
	sums, err := light.Float32s()
	check(err)
	// The square root stands in for the display's gamma.
	level := func(i int) uint8 { return uint8(255 * math.Sqrt(min(float64(sums[i])/float64(done), 1))) }
	picture := image.NewNRGBA(image.Rect(0, 0, *width, *height))
	for i := range *width * *height {
		picture.SetNRGBA(i%*width, i / *width, color.NRGBA{level(3 * i), level(3*i + 1), level(3*i + 2), 255})
	}
	var file bytes.Buffer
	encoder := png.Encoder{CompressionLevel: png.BestSpeed}
	check(encoder.Encode(&file, picture))
	check(os.WriteFile("/out/picture.png", file.Bytes(), 0o644))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {} // The node calls step.
