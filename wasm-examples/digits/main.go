// Digits trains a small convolutional network to classify handwritten digits, and reports its test accuracy.
//
// The optional job inputs "images" and "digits" are IDX files of images and labels, such as MNIST's. Without them,
// the program generates synthetic digits.
package main

import (
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"

	"idlemesh/sandbox/guest"
	"idlemesh/wasm-examples/digits/internal/convnet"
	"idlemesh/wasm-examples/digits/internal/samples"
)

func main() {
	steps := flag.Int("steps", 400, "training steps, of 32 images each")
	count := flag.Int("draw", 6000, "number of synthetic images to generate if there are no inputs")
	seed := flag.Uint64("seed", 1, "random seed for the data and the weights")
	flag.Parse()
	if flag.NArg() > 0 || *steps < 0 || *count < 0 || *count > 1<<17 {
		fmt.Fprintln(os.Stderr,
			"digits: only flags are accepted; values must not be negative, and -draw is at most 131072")
		flag.Usage()
		os.Exit(2)
	}
	if err := run(*steps, *count, *seed); err != nil {
		fmt.Fprintln(os.Stderr, "digits:", err)
		os.Exit(1)
	}
}

func run(steps, count int, seed uint64) error {
	guest.Progress(0, 0, "preparing images")
	s, err := read()
	if errors.Is(err, fs.ErrNotExist) {
		s, err = samples.Draw(count, seed), nil
	}
	if err != nil {
		return err
	}
	r, err := convnet.Train(guest.Device{}, s, steps, seed, func(done int, loss float64) {
		guest.Progress(uint64(done), uint64(steps), "steps")
		if done%max(1, steps/10) == 0 {
			guest.Log(guest.Info, fmt.Sprintf("step %d: loss %.3f", done, loss))
		}
	})
	if err != nil {
		return err
	}
	guest.Metric("steps", float64(steps))
	guest.Metric("accuracy", r.Accuracy())
	fmt.Printf("%d of %d test images classified correctly: %.1f %%\n", r.Right, r.Asked, 100*r.Accuracy())
	for label, row := range r.Mistaken {
		for predicted, n := range row {
			if 10*n > r.Asked-r.Right {
				fmt.Printf("%d was misclassified as %d: %d times\n", label, predicted, n)
			}
		}
	}
	return nil
}

// read reads the input files. It returns fs.ErrNotExist if there are none.
func read() (samples.Set, error) {
	images, err := os.Open("/in/images")
	if err != nil {
		return samples.Set{}, err
	}
	defer images.Close()
	digits, err := os.Open("/in/digits")
	if err != nil {
		return samples.Set{}, fmt.Errorf("the labels are missing; add --input digits=FILE: %v", err)
	}
	defer digits.Close()
	return samples.Read(images, digits)
}
