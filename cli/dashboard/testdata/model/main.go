// Model writes a small language model with random weights to standard output.
package main

import (
	"log"
	"os"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/modeltest"
)

func main() {
	if err := modeltest.Small("llama", gguf.Q8).Write(os.Stdout); err != nil {
		log.Fatal(err)
	}
}
