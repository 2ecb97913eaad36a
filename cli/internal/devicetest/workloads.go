package devicetest

import (
	"fmt"
	"strconv"
)

// kernelTable is the version of the kernel table with which the hashes were recorded.
const kernelTable = 6

// A workload is a task of a bundled module whose result is known. Exact kernels give the same bits on every device, so
// one hash serves all. TestFullTestPassesOnTheCPU prints the new hash if a module changes its arithmetic.
type workload struct {
	module    string
	args      []string
	inputName string
	input     func() ([]byte, error)
	steps     int
	output    string // name of the output that is hashed
	hash      string // first 8 bytes of its SHA-256
}

// generation returns a workload with prefill and decode. Its two prompts reach the kernels for large and small batches.
func generation(short bool) workload {
	w := workload{module: "generate", inputName: "model", input: languageModel, output: "stdout"}
	prompts := []string{
		"A device that is idle at night can earn its owner a little by the morning.", "Once upon a time",
	}
	w.steps, w.hash = 128, "fa5cea27b177bc82"
	if short {
		prompts = []string{"Hello"}
		w.steps, w.hash = 9, "1b0ba911d86ede44"
	}
	w.args = []string{"-steps", strconv.Itoa(w.steps), "-temperature", "0.5"}
	for _, p := range prompts {
		w.args = append(w.args, "-prompt", p)
	}
	return w
}

// training returns a workload that trains a transformer from its first step.
func training(short bool) workload {
	if short {
		return trainingOf(2, short, "3be90d96966a8c63")
	}
	return trainingOf(100, short, "d047999890a7dd3e")
}

// endlessTraining returns a workload that runs until it is stopped.
func endlessTraining(short bool) workload { return trainingOf(1e9, short, "") }

func trainingOf(steps int, short bool, hash string) workload {
	w := workload{
		module: "train", args: []string{"-steps", strconv.Itoa(steps)}, inputName: "text", input: trainingText,
		steps: steps, output: "out/model.gguf", hash: hash,
	}
	if short {
		w.args = append(w.args, "-width", "16", "-layers", "1", "-heads", "1", "-length", "8", "-batch", "2")
	}
	return w
}

// trainingText returns a multiplication table.
func trainingText() (text []byte, _ error) {
	const largest = 20
	for a := 1; a <= largest; a++ {
		for b := 1; b <= largest; b++ {
			text = fmt.Appendf(text, "%d times %d is %d.\n", a, b, a*b)
		}
	}
	return text, nil
}
