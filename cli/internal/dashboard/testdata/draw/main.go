// Draw reports losses, and writes a CSV file and an SVG image that contains a script. Given an argument, it prints
// forever, unless that is "fail", or "large" for a picture of 7 MB.
package main

import (
	"fmt"
	"image"
	"image/png"
	"os"
	"slices"
	"time"

	"idlemesh/sandbox/guest"
)

func main() {
	if slices.Contains(os.Args, "fail") {
		os.Exit(2)
	}
	if slices.Contains(os.Args, "large") {
		file, _ := os.Create("/out/large.png")
		encoder := png.Encoder{CompressionLevel: png.NoCompression}
		encoder.Encode(file, image.NewGray16(image.Rect(0, 0, 2560, 1440)))
		return
	}
	for step := 1; len(os.Args) > 1; step++ {
		fmt.Printf("still here: %s\nstep %d: loss %.3f\n", os.Args[1], step, 4/float64(step))
		fmt.Printf("step %d: validation loss %.3f\n", step, 5/float64(step))
		guest.Progress(uint64(step), 100_000, "steps")
		time.Sleep(300 * time.Millisecond)
	}
	note, _ := os.ReadFile("/in/note.txt")
	fmt.Printf("read %s\n", note)
	table, loss := "step,loss\n", 4.0
	for step := range 50 {
		for range 4_000_000 { // The loop makes the job's bill non-zero.
			loss *= 1 - 2e-8
		}
		table += fmt.Sprintf("%d,%g\n", step, loss)
		guest.Progress(uint64(step+1), 50, "steps")
		guest.Metric("loss", loss)
		if step%10 == 9 {
			guest.Metric("validation_loss", loss+float64(step)/50)
		}
	}
	guest.Metric("tokens", 153_600)
	os.WriteFile("/out/loss.csv", []byte(table), 0o644)
	os.WriteFile("/out/a&b.svg", []byte(`<svg xmlns="http://www.w3.org/2000/svg" width="300" height="120">
<circle cx="150" cy="60" r="45" style="fill:teal"/><script>alert(1)</script></svg>`), 0o644)
}
