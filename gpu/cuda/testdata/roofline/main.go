// Roofline prints the estimate of a typical step in the null GPU's log of launches, which it reads from standard input.
package main

import (
	"flag"
	"fmt"
	"log"
	"os"

	"idlemesh/gpu/internal/roofline"
)

func main() {
	tokens := flag.Int("tokens", 1, "tokens in a step")
	flag.Parse()
	launches, err := roofline.TypicalStep(os.Stdin)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Print(roofline.Estimate(launches).Report(*tokens))
}
