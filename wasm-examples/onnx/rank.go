package main

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/job"
	"idlemesh/sandbox/guest"
)

// A rank is one task of data-parallel training. Between steps all ranks hold the same variables, metrics, tensors and
// checkpoints, so any of them can bring a replacement up to date. Only rank 0 prints and saves.
type rank struct {
	*task
	exchange

	inSync  bool   // all ranks have agreed on a step since the pool last changed
	torn    bool   // the variables hold part of another rank's state
	log     []byte // the metrics of all finished samples
	printed int    // bytes of the log

	backup []piece // the variables of Division.FromFirst before the current step
}

func newRank(t *task, pool *guest.Pool) *rank {
	return &rank{task: t, pool: pool, buffer: make([]byte, guest.MaxMessage)}
}

func (r *rank) leads() bool { return r.pool.Rank == 0 }

// isConsistent reports whether the variables belong to the last line that the rank has printed. Rank 0 falls behind its
// own output if all ranks with a later state are lost while it copies that state.
func (r *rank) isConsistent() bool { return !r.torn && r.printed <= len(r.log) }

// advance takes one step, and reports whether work remains. It returns only in a consistent state, because the node
// may then take a snapshot.
func (r *rank) advance() (more bool, err error) {
	for {
		more, err = r.takeStep()
		if errors.Is(err, guest.ErrPoolChanged) {
			r.inSync = false
			more, err = true, nil
		}
		if err != nil || r.isConsistent() {
			break
		}
	}
	switch {
	case errors.Is(err, errPool) && !r.leads():
		return false, nil // Either rank 0 has ended the job, or it reports this error itself.
	case !more && r.isConsistent() && r.session.IsConsistent():
		return false, errors.Join(err, r.finish())
	}
	return more, err
}

// takeStep runs the next training step, and reports whether work remains. At the start, and after the pool has changed,
// it first brings all ranks to the same state.
func (r *rank) takeStep() (more bool, err error) {
	if !r.inSync {
		if err := r.session.CreateVariables(); err != nil {
			return false, err
		}
		if err := r.agree(); err != nil {
			return false, err
		}
		r.inSync = true
	}
	switch {
	case r.done < r.samples.count:
		err = r.runStepOrUndo()
	case r.leads():
		return false, nil
	default: // Rank 0 could still be lost before it has delivered the state, so this rank waits for its end.
		err = fromPool(r.pool.Barrier())
	}
	return err == nil, err
}

func (r *rank) owner(sample int) int { return int(r.job.Division.Owners[r.samples.at(sample)]) }

// stepEnd returns the sample after the next step. Within a step the owners never decrease, and an update ends it.
func (r *rank) stepEnd() int {
	end := r.done + 1
	for end < r.samples.count && r.owner(end-1) != job.EveryRank && r.owner(end) >= r.owner(end-1) {
		end++
	}
	return end
}

// runStepOrUndo runs a step, and restores the variables of Division.FromFirst if the step fails. Samples change those
// variables before the ranks exchange them, so a repeated step would otherwise count its batch twice in batch
// statistics.
func (r *rank) runStepOrUndo() error {
	if r.backup == nil {
		for i, v := range job.Named(r.session.Variables(), r.job.Division.FromFirst) {
			r.backup = append(r.backup, piece{i, v.Elements, make([]byte, v.Size)})
		}
	}
	if err := r.read(r.backup); err != nil {
		return err
	}
	before := r.done
	stepErr := r.runStep()
	if r.done == before {
		if err := r.write(r.backup); err != nil {
			return err
		}
	}
	return stepErr
}

// runStep changes the weights only after its last call to the pool, so a step that the pool interrupts can be repeated.
func (r *rank) runStep() error {
	whole := r.stepEnd()
	end := min(whole, r.kept.selector.Next()) // The end of a validation can share a step with the next batches.
	r.tensors.rollBack()
	updates := r.owner(end-1) == job.EveryRank
	if err := r.clear(job.Named(r.session.Variables(), r.job.Division.Summed)); err != nil {
		return err
	}
	var own result
	for sample := r.done; sample < end; sample++ {
		if r.owner(sample) != r.pool.Rank {
			continue
		}
		next, err := r.run(sample)
		if err != nil {
			return err
		}
		own.lines = append(own.lines, next.lines...)
		own.tensors = append(own.tensors, next.tensors...)
	}
	if updates {
		if err := r.sumGradients(); err != nil {
			return err
		}
	}
	lines, err := r.gather(own.lines)
	if err != nil {
		return err
	}
	if end < whole && bytes.Contains(lines, []byte(`{"`+job.TrainPhase+`":{`)) {
		return fmt.Errorf("%s: the point after %d samples lies between a batch and its update", job.KeepFile, end)
	}
	if err := r.gatherTensors(own.tensors); err != nil {
		return err
	}
	var update result
	if updates {
		if update, err = r.run(end - 1); err != nil {
			return err
		}
	}
	lines = append(lines, update.lines...)
	if err = r.tensors.append(update.tensors); err != nil {
		r.tensors.rollBack()
	}
	return errors.Join(err, r.commit(end, append(r.log, lines...)), r.kept.observe(lines, end == r.samples.count))
}

// gatherTensors appends the output tensors of all ranks to r.tensors. They go in rank order, which is also the order of
// their samples.
func (r *rank) gatherTensors(own [][]byte) error {
	if !r.job.ReportsTensors() {
		return nil
	}
	var ownBytes uint64
	for _, piece := range own {
		ownBytes += uint64(len(piece))
	}
	message := binary.LittleEndian.AppendUint64(nil, ownBytes)
	sizes, err := r.gather(message)
	for source := 0; err == nil && source < len(sizes)/len(message); source++ {
		from := r.tensors.size
		if source == r.pool.Rank {
			err = r.tensors.append(own)
		} else {
			_, err = r.tensors.extend(binary.LittleEndian.Uint64(sizes[source*len(message):]))
		}
		if err == nil {
			err = r.broadcast(source, r.tensors.ranges(from, r.tensors.size), source != r.pool.Rank)
		}
	}
	return err
}

// run runs a sample, and returns its metrics and its tensors.
func (r *rank) run(sample int) (result, error) {
	position := r.samples.at(sample)
	inputs, err := r.job.ReadAt(position)
	var outputs []onnx.Tensor
	if err == nil {
		outputs, err = r.session.Run(inputs...)
	}
	if err == nil && !r.hasMetrics {
		err = errors.New("the outputs of a model that trains in a pool must be metrics")
	}
	if err != nil {
		return result{}, job.InSample(r.job.Name(position), err)
	}
	return r.resultOf(position, outputs)
}

func (r *rank) sumGradients() error {
	all := r.session.Variables()
	exchanged := r.job.Division.Exchanged(all)
	if r.leads() {
		return r.sum(exchanged, len(exchanged))
	}
	return r.sum(exchanged, len(job.Named(all, r.job.Division.Summed)))
}

// commit records that the variables are those after the given number of samples.
func (r *rank) commit(done int, log []byte) error {
	r.done, r.log, r.torn = done, log, false
	r.tensors.commit()
	if !r.leads() || r.printed > len(log) {
		return r.print(nil)
	}
	fresh := log[r.printed:]
	r.printed = len(log)
	return r.print(fresh)
}

// A standing is what a rank tells the others about its state.
type standing struct {
	Done        int64 // -1 if a failed step has left its variables inconsistent
	LogBytes    int64
	TensorBytes uint64
}

// agree brings all ranks to the state of the one that is furthest.
func (r *rank) agree() error {
	own := standing{int64(r.done), int64(len(r.log)), r.tensors.committed}
	if r.torn {
		own.Done = -1
	}
	message, _ := binary.Append(nil, binary.LittleEndian, own) // The type has a fixed size.
	joined, err := r.gather(message)
	if err != nil {
		return err
	}
	all := make([]standing, len(joined)/len(message))
	if _, err := binary.Decode(joined, binary.LittleEndian, all); err != nil {
		return err
	}
	source := 0
	for i, s := range all {
		if s.Done > all[source].Done {
			source = i
		}
	}
	best := all[source]
	if best.Done < 0 || best.Done > int64(r.samples.count) {
		return fmt.Errorf("no rank has a valid state: %v", all)
	}
	if !slices.ContainsFunc(all, func(s standing) bool { return s != best }) {
		return nil
	}
	return r.catchUp(source, best, own != best)
}

// catchUp copies everything that one rank holds to those that are behind.
func (r *rank) catchUp(source int, best standing, isBehind bool) error {
	log, err := r.broadcastBytes(source, r.log, int(best.LogBytes))
	if err != nil {
		return err
	}
	saved := slices.DeleteFunc(r.session.Variables(), func(v onnx.Variable) bool { return !v.IsSaved() })
	r.torn = isBehind
	if err := r.tensors.resize(best.TensorBytes); err != nil {
		return err
	}
	if isBehind {
		if err := r.kept.replay(log); err != nil {
			return err
		}
	}
	saved = slices.Concat(saved, r.kept.variables(), r.tensors.ranges(0, best.TensorBytes))
	if err := r.broadcast(source, saved, isBehind); err != nil {
		return err
	}
	return r.commit(int(best.Done), log)
}
