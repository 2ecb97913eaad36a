package modelfit

import (
	"errors"
	"fmt"
	"slices"

	"idlemesh/cli/internal/term"
	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/job"
	"idlemesh/mesh/humanize"
)

// A problemList collects the reasons why a job cannot run. It merges equal problems of different samples.
type problemList []problem

type problem struct {
	text, sample string
	others       int // further samples with the same problem
}

// add records a sample's error, unless that is nil. An error that is already listed is only counted.
func (l *problemList) add(sample string, err error) {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		for _, err := range joined.Unwrap() {
			l.add(sample, err)
		}
	} else if err != nil {
		i := slices.IndexFunc(*l, func(p problem) bool { return p.text == err.Error() })
		if i < 0 {
			*l = append(*l, problem{text: err.Error(), sample: sample})
		} else {
			(*l)[i].others++
		}
	}
}

// checkSamples checks the headers of all samples. For each sample, it returns the position of the first sample with the
// same shapes. The map sizes has the number of elements of each of those first samples.
func (l *problemList) checkSamples(j *job.Job) (firsts []int, sizes map[int]int) {
	seen, sizes := map[string]int{}, map[int]int{}
	var previous []onnx.Tensor
	isScripted := j.Model.IsScripted()
	for position := range j.Count() {
		inputs, err := j.StatAt(position)
		if position > 0 && err == nil && len(*l) == 0 && !isScripted && slices.EqualFunc(inputs, previous, sameHeader) {
			firsts = append(firsts, firsts[position-1])
			continue
		}
		previous = inputs
		if err := errors.Join(err, j.Model.Check(inputs...)); err != nil {
			l.add(j.Name(position), err)
		}
		shapes := fmt.Sprint(inputs)
		if isScripted && len(*l) == 0 {
			graphs, err := graphsOf(j, position)
			l.add(j.Name(position), err)
			shapes += fmt.Sprint(graphs)
		}
		if _, known := seen[shapes]; !known {
			seen[shapes] = position
			sizes[position] = elementsOf(inputs)
		}
		firsts = append(firsts, seen[shapes])
	}
	return firsts, sizes
}

func sameHeader(a, b onnx.Tensor) bool {
	return a.Name == b.Name && a.Type == b.Type && slices.Equal(a.Shape, b.Shape)
}

// graphsOf returns the graph of each step of a sample, which decides its work more than the shapes of its inputs do.
func graphsOf(j *job.Job, position int) (graphs []int, _ error) {
	inputs, err := j.ReadAt(position)
	if err != nil {
		return nil, err
	}
	steps, err := j.Model.Steps(inputs...)
	for _, s := range steps {
		graphs = append(graphs, s.Graph)
	}
	return graphs, err
}

func elementsOf(tensors []onnx.Tensor) (total int) {
	for _, t := range tensors {
		count := 1
		for _, size := range t.Shape {
			count *= size
		}
		total += count
	}
	return total
}

// report prints the problems of a job, and returns an error if there are any.
func (l problemList) report(t term.Terminal, name string, j *job.Job) error {
	if len(l) == 0 {
		return nil
	}
	for _, p := range l[:min(len(l), maxProblems)] {
		switch {
		case p.sample == "" || p.others+1 == j.Count():
		case p.others > 0:
			p.text += fmt.Sprintf(" (%s and %d more)", p.sample, p.others)
		default:
			p.text += " (" + p.sample + ")"
		}
		t.State("problem", term.Clean(p.text))
	}
	usage := "meshctl submit " + term.ShellWord(name)
	for _, in := range j.Model.Inputs[:min(len(j.Model.Inputs), maxProblems)] {
		usage += " --input " + term.ShellWord(job.FileName(in.Name)+"=FILE.npy")
	}
	return term.Usage(term.Clean(usage), "submit: %s: %d %s; nothing was uploaded",
		name, len(l), humanize.Plural(len(l), "problem"))
}
