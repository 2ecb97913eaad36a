// Roofline prints the estimates of a typical step in the null GPU's log of launches, which it reads from standard
// input. It runs in the directory gpu.
package main

import (
	"flag"
	"fmt"
	"log"
	"os"
	"regexp"

	"idlemesh/gpu/device/internal/roofline"
)

func main() {
	tokens := flag.Int("tokens", 1, "tokens in a step")
	cards := flag.String("cards", "", "estimate only the cards that match this `pattern`")
	kernels := flag.String("kernels", "cuda/kernels.ptx.gz", "the `file` of the kernels that the log names")
	flag.Parse()
	if err := estimate(*kernels, regexp.MustCompile(*cards), *tokens); err != nil {
		log.Fatal(err)
	}
}

func estimate(kernels string, cards *regexp.Regexp, tokens int) error {
	launches, err := roofline.TypicalStep(os.Stdin)
	if err != nil {
		return err
	}
	compressed, err := os.ReadFile(kernels)
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "roofline")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	e, err := roofline.NewEstimator(compressed, "cuda/testdata/profiler/main.c", dir)
	if err != nil {
		return err
	}
	e.Progress = func(done, total int, kernel string) {
		fmt.Fprintf(os.Stderr, "%3d of %d: %-32s\r", done+1, total, kernel)
	}
	for _, card := range roofline.Cards() {
		if !cards.MatchString(card.Name) {
			continue
		}
		step, err := e.Estimate(card, launches)
		if err != nil {
			return err
		}
		fmt.Println(step.Report(tokens))
	}
	return nil
}
