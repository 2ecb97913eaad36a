package job

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"

	"idlemesh/gpu/internal/runner/contract"
	"idlemesh/gpu/model/onnx"
)

// DivisionFile is the name of the job input that holds a Division as JSON.
const DivisionFile = contract.DivisionFile

// EveryRank is the owner of a sample that all ranks run once they have added up their gradients.
const EveryRank = contract.EveryRank

const maxDivisionBytes = 64 << 20

// A Division spreads the samples of a training job over the ranks of a pool. One task can also run all of them in
// order. Its fields are Ranks, Owners, Summed and FromFirst, which docs/internals/onnx-runner.md describes.
type Division contract.Division

func (j *Job) openDivision() error {
	f, done, err := j.open(DivisionFile)
	if err != nil {
		return err
	}
	defer done()
	if j.Division, err = readDivision(f, j.Count()); err != nil {
		return fmt.Errorf("%s: %w", DivisionFile, err)
	}
	return nil
}

func readDivision(r io.Reader, samples int) (*Division, error) {
	d := &Division{}
	if err := json.NewDecoder(io.LimitReader(r, maxDivisionBytes)).Decode(d); err != nil {
		return nil, err
	}
	isUnknown := func(owner byte) bool { return int(owner) >= d.Ranks && owner != EveryRank }
	if len(d.Owners) != samples || slices.ContainsFunc(d.Owners, isUnknown) {
		return nil, errors.New("it must name one of the ranks for each sample")
	}
	return d, nil
}

// Exchanged returns those of a session's variables that the ranks add up, with the gradients first.
func (d *Division) Exchanged(all []onnx.Variable) []onnx.Variable {
	return append(Named(all, d.Summed), Named(all, d.FromFirst)...)
}

// Named returns the variables that have one of the names.
func Named(all []onnx.Variable, names []string) []onnx.Variable {
	wanted := map[string]bool{}
	for _, name := range names {
		wanted[name] = true
	}
	return slices.DeleteFunc(slices.Clone(all), func(v onnx.Variable) bool { return !wanted[v.Name] })
}
