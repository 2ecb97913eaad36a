package market

import "idlemesh/ledger/record"

// A Past is what earlier runs of a module say of the next one. The zero value says nothing.
type Past struct {
	Took  record.Millis // the longest run of late, from staging to outputs
	Speed uint32        // of that run's device
	Saves bool          // the task can be saved, and go on elsewhere
}

// After returns what is known after one more run. A long run is forgotten slowly: by a tenth
// with each shorter one.
func (p Past) After(took record.Millis, speed uint32) Past {
	p.Took, p.Speed = max(min(took, 1<<40), p.on(speed)*9/10, 1), speed
	return p
}

// on returns how long a run takes at that speed. A faster device is not counted on to shorten
// it, as the time may be the module's own.
func (p Past) on(speed uint32) record.Millis {
	return max(p.Took, record.Millis(min(record.MulDiv(uint64(p.Took), uint64(p.Speed), uint64(max(speed, 1))), 1<<40)))
}

// work is what the device could have done in that time.
func (p Past) work() record.Work {
	return record.Work(record.MulDiv(uint64(p.Took), 1000*uint64(p.Speed), 1))
}

// leastGap is the shortest window that a task which can be saved begins in: a first snapshot,
// the notice, and as much again of work.
const leastGap = 180_000

// gap returns how much of a window t needs at that speed. Reservations and owners' hours are fixed, and
// a task goes before them only if it is out of their way in time (EASY backfill).
func (t *Task) gap(speed uint32) record.Millis {
	need := span(t.work(), t.Terms.Limits.Wall, speed)
	if t.Past.Took > 0 {
		need = min(need, t.Past.on(speed))
	}
	if t.Past.Saves {
		need = min(need, leastGap)
	}
	return need
}

// earliest returns when c's windows let t start, if they do before its job expires.
func earliest(t *Task, c *Candidate, now record.Millis) (start record.Millis, ever bool) {
	need := t.gap(c.Advert.Device.Speed)
	for _, w := range c.Advert.Windows {
		at := max(now, w.From)
		if holds(w, at, need) && (at == now || at < t.Terms.Expires) && (!ever || at < start) {
			start, ever = at, true
		}
	}
	return start, ever
}

// Closing returns when the window ends in which a node sells now, zero when none is open.
func (b *Book) Closing(now record.Millis, id record.NodeID) record.Millis {
	for _, w := range b.Candidate(now, id).Advert.Windows {
		if w.Has(now) {
			return w.Until
		}
	}
	return 0
}
