package roofline

import (
	_ "embed"
	"fmt"
	"strings"

	"idlemesh/gpu/internal/simt"
)

// TestEstimates in gpu/cuda writes this file from the kernels' machine code.
//
//go:embed rates.txt
var ratesFile string

// Rates returns the multiply-adds per second that the instructions of some kernels allow, or the elements per second
// for a kernel that quantizes. The name of a family has the rate of its fastest variant.
func Rates() map[string]float64 {
	rates := map[string]float64{}
	for line := range strings.Lines(ratesFile) {
		var name string
		var rate float64
		if _, err := fmt.Sscan(line, &name, &rate); err != nil {
			panic(err) // The file is embedded and generated.
		}
		for _, name := range []string{name, simt.PortableName(name)} {
			rates[name] = max(rates[name], rate)
		}
	}
	return rates
}
