package market

import "idlemesh/ledger/record"

// A RunHistory summarises earlier runs of a module to predict the duration of the next. The zero value means no
// history.
type RunHistory struct {
	Took  record.Millis // longest recent run, from staging inputs to returning outputs
	Speed uint32        // speed of the device used for that run
	Saves bool          // the task can checkpoint and resume on another node
}

// After returns the history updated with one more run. The Took field is a decaying maximum: each shorter run lowers
// it by at most a tenth.
func (p RunHistory) After(took record.Millis, speed uint32) RunHistory {
	p.Took, p.Speed = max(min(took, 1<<40), p.durationAt(speed)*9/10, 1), speed
	return p
}

// durationAt estimates the run time on a device of the given speed. It assumes no speed-up on a faster device,
// because the time may be spent in the module's own CPU code.
func (p RunHistory) durationAt(speed uint32) record.Millis {
	return max(p.Took, record.Millis(min(record.MulDiv(uint64(p.Took), uint64(p.Speed), uint64(max(speed, 1))), 1<<40)))
}

// work converts the recorded run time to the reference-GPU work that the device could have done in that time.
func (p RunHistory) work() record.Work {
	return record.Work(record.MulDiv(uint64(p.Took), 1000*uint64(p.Speed), 1))
}

// minCheckpointWindow is the shortest availability window, in ms, that a task with checkpoints may start in. It
// allows time for the first snapshot and the preemption notice, and as much time again for useful work.
const minCheckpointWindow = 180_000

// requiredWindow returns how long an availability window task t needs on a device of the given speed. A task must
// finish or checkpoint before the next reservation starts or the owner needs the device (EASY backfill).
func (t *Task) requiredWindow(speed uint32) record.Millis {
	need := span(t.work(), t.Terms.Limits.Wall, speed)
	if t.Past.Took > 0 {
		need = min(need, t.Past.durationAt(speed))
	}
	if t.Past.Saves {
		need = min(need, minCheckpointWindow)
	}
	return need
}

// earliestStart returns the earliest time at which c's windows allow t to start, and false if there is none before
// the job expires.
func earliestStart(t *Task, c *Candidate, now record.Millis) (start record.Millis, ever bool) {
	need := t.requiredWindow(c.Advert.Device.Speed)
	for _, w := range c.Advert.Windows {
		at := max(now, w.From)
		if fitsWindow(w, at, need) && (at == now || at < t.Terms.Expires) && (!ever || at < start) {
			start, ever = at, true
		}
	}
	return start, ever
}

// Closing returns the end of the node's current availability window, or zero if no window is open.
func (b *Book) Closing(now record.Millis, id record.NodeID) record.Millis {
	for _, w := range b.Candidate(now, id).Advert.Windows {
		if w.Has(now) {
			return w.Until
		}
	}
	return 0
}
