package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/wire"
)

// ErrCrashed fails the request that made a replica's module crash. Job.Wait wraps it if the module ended by itself,
// as opposed to being lost with its node.
var ErrCrashed = errors.New("the model's module crashed")

const (
	// verdictWait is how long the suspects of a failed call wait to learn whether the module has crashed.
	verdictWait = 2 * time.Second
	// probation is how many tokens a suspect generates alone. That is more than one call can, and decoding is
	// deterministic, so the culprit crashes again within it.
	probation = 64
)

// crashed reports whether an event is the settlement of a task whose module failed.
func crashed(ev wire.JobEvent) bool {
	return ev.Kind == wire.Settled && ev.Receipt != nil &&
		slices.Contains([]record.End{record.Exited, record.Trapped, record.OverLimit}, ev.Receipt.Value.End)
}

// crashCause returns the limit or the trap that has ended a module, or else the first line of its standard error.
func (m Mesh) crashCause(ctx context.Context, r record.Receipt) string {
	const maxStderr = 64 << 10
	ctx, cancel := context.WithTimeout(ctx, verdictWait/2) // The suspects must get their verdict in time.
	defer cancel()
	manifest, err := m.Client.Manifest(ctx, r)
	var stderr strings.Builder
	if err == nil && manifest.Error == "" && manifest.Stderr.Size > 0 && manifest.Stderr.Size <= maxStderr {
		err = m.Client.Read(ctx, manifest.Stderr, 0, &stderr, func(int64) {})
	}
	if err != nil {
		return "its output is not available yet"
	}
	line, _, _ := strings.Cut(cmp.Or(manifest.Error, strings.TrimSpace(stderr.String()), "it gave no reason"), "\n")
	return fmt.Sprintf("%.300s", line)
}

// suspectLocked records which streams may have caused the first of a series of failed calls, and keeps them off other
// replicas for now. These are the streams that the call started, because the module does the work that a request
// controls at its start. If it started none, or runs queued tasks, all are suspects.
func (r *replica) suspectLocked(asked map[uint64]*stream) {
	if r.suspects != nil {
		return
	}
	var all []*stream
	for _, st := range r.streams {
		if asked[st.ID] == st && st.sent {
			all = append(all, st)
		}
	}
	r.suspects = slices.DeleteFunc(slices.Clone(all), func(st *stream) bool { return !st.fresh })
	if len(r.suspects) == 0 || r.runsTasks {
		r.suspects = all
	}
	for _, st := range r.suspects {
		st.heldUntil = time.Now().Add(verdictWait)
	}
}

func (r *replica) acquitLocked() {
	for _, st := range r.suspects {
		st.heldUntil = time.Time{}
	}
	r.suspects = nil
}

// awaitVerdict gives the job's last event time to arrive after a call has failed for good.
func (r *replica) awaitVerdict(ctx context.Context) {
	r.service.pool.mu.Lock()
	suspects := len(r.suspects)
	r.service.pool.mu.Unlock()
	if suspects > 0 {
		delay.Sleep(ctx, verdictWait)
	}
}

// blameLocked fails the only suspect of a crash. Several suspects each run alone next, which shows the culprit.
func (r *replica) blameLocked(why error) {
	defer r.acquitLocked()
	if !errors.Is(why, ErrCrashed) {
		return
	}
	for _, st := range r.streams {
		st.losses-- // The crash does not count against the other streams.
	}
	for _, st := range r.suspects {
		st.probation = probation
		if len(r.suspects) == 1 {
			st.group.failLocked(why)
		}
	}
}

func onProbation(st *stream) bool { return st.probation > 0 }

// serveProbationLocked counts a token. A stream that has passed makes way for the next suspect.
func (st *stream) serveProbationLocked() {
	if st.probation == 0 {
		return
	}
	if st.probation--; st.probation == 0 && !st.ended && slices.ContainsFunc(st.group.service.waiting, onProbation) {
		st.requeueLocked()
	}
}
