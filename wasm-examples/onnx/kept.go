package main

import (
	"bytes"
	"fmt"
	"maps"
	"slices"

	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/job"
)

// The keptStates type holds the checkpoints that the job's plan selects. They stay on the device until the task ends,
// because files are in the worker's memory, which holds only about 1 GiB of them.
type keptStates struct {
	session  *onnx.Session
	plan     job.KeepPlan
	selector *job.Selector
	byName   map[string]*onnx.Checkpoint
	valid    map[string]bool // the names whose checkpoints hold a state
	atEnd    []string        // the names that the flag -keep-all keeps after the last sample
}

func newKeptStates(session *onnx.Session, plan job.KeepPlan, flags job.Flags) *keptStates {
	k := &keptStates{session: session, byName: map[string]*onnx.Checkpoint{}, valid: map[string]bool{}}
	if flags.KeepAll {
		k.atEnd = plan.Names()
	} else if flags.Samples == "" { // The points count all of the job's samples.
		k.plan = plan
	}
	k.selector = k.plan.NewSelector()
	return k
}

// observe takes the lines of metrics of the samples that have just run, and saves the checkpoints that the plan
// selects. A point of the plan may lie only after the last of these samples.
func (k *keptStates) observe(lines []byte, isLast bool) error {
	names, err := k.selected(lines)
	if err != nil {
		return err
	}
	if isLast {
		names = append(names, k.atEnd...)
	}
	return k.keep(names)
}

func (k *keptStates) selected(lines []byte) (all []string, _ error) {
	for line := range bytes.Lines(lines) {
		names, err := k.selector.Observe(line)
		if err != nil {
			return nil, err
		}
		all = append(all, names...)
	}
	return all, nil
}

// keep copies the session's current variables into each of the named checkpoints, which it creates on first use. A
// checkpoint whose copy fails no longer counts as valid.
func (k *keptStates) keep(names []string) error {
	for _, name := range names {
		if k.byName[name] == nil {
			k.byName[name] = k.session.NewCheckpoint()
		}
		if err := k.byName[name].Update(); err != nil {
			delete(k.valid, name)
			return fmt.Errorf("cannot keep the checkpoint %q: %w", name, err)
		}
		k.valid[name] = true
	}
	return nil
}

// replay repeats another rank's decisions about which checkpoints to keep, from all its lines of metrics. The caller
// must then copy the checkpoints' variables from that rank.
func (k *keptStates) replay(log []byte) error {
	clear(k.valid)
	k.selector = k.plan.NewSelector()
	names, err := k.selected(log)
	if err != nil {
		return err
	}
	slices.Sort(names)
	return k.keep(slices.Compact(names))
}

// names returns the sorted names that have a state. A checkpoint with another name is left from an interrupted replay.
func (k *keptStates) names() []string { return slices.Sorted(maps.Keys(k.valid)) }

func (k *keptStates) variables() (all []onnx.Variable) {
	for _, name := range k.names() {
		all = append(all, k.byName[name].Variables()...)
	}
	return all
}

func (k *keptStates) save() error {
	for _, name := range k.names() {
		pathOf := func(variable string) string { return job.KeptPath(name, variable) }
		if err := saveState(k.byName[name], pathOf); err != nil {
			return err
		}
	}
	return nil
}
