// Sweep runs a learning-rate sweep. Each shard trains a classifier at a different rate and writes its score to
// /out/result.json.
package main

import (
	"encoding/json"
	"fmt"
	"math"
	"os"

	"idlemesh/sandbox/guest"
	"idlemesh/wasm-examples/sweep/internal/classifier"
)

const steps = 300

// A result is the content of /out/result.json.
type result struct {
	Shard    int     `json:"shard"`
	Rate     float64 `json:"lr"`
	Loss     float64 `json:"loss"`
	Accuracy float64 `json:"accuracy"`
}

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "sweep:", err)
		os.Exit(1)
	}
}

func run() error {
	shard, count := guest.Shard()
	r := result{Shard: shard, Rate: rate(shard, count)}
	trained, err := classifier.Train(guest.Device{}, float32(r.Rate), steps, func(done int) {
		guest.Progress(uint64(done), steps, "steps")
	})
	if err != nil {
		return err
	}
	r.Loss, r.Accuracy = trained.Loss, trained.Accuracy
	guest.Metric("steps", steps)
	guest.Metric("loss", r.Loss)
	b, err := json.Marshal(r)
	if err != nil {
		return err
	}
	if err := os.WriteFile("/out/result.json", append(b, '\n'), 0o644); err != nil {
		return err
	}
	fmt.Printf("shard %d of %d: learning rate %.4g, loss %.4f, accuracy %.1f %%\n",
		shard, count, r.Rate, r.Loss, 100*r.Accuracy)
	return nil
}

// rate spaces the shards logarithmically over learning rates from 0.001 to 100. A single shard gets the midpoint.
func rate(shard, count int) float64 {
	place := 0.5
	if count > 1 {
		place = float64(shard) / float64(count-1)
	}
	return math.Pow(10, -3+5*place)
}
