package cmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/jobspec"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
)

// rewatchDelay is the pause before a broken watch is repeated, for example at another gateway.
const rewatchDelay = 250 * time.Millisecond

// followOptions selects the job to follow and what to save with its outputs.
type followOptions struct {
	job      record.Ref
	settings []jobspec.Setting // job settings to save in job.yaml; nil if they are unknown
}

// follow streams a job's output until the job ends, then prints the result.
func (t commands) follow(
	ctx context.Context, c *cli.Context, cl *client.Client, scr *term.Screen, w followOptions,
) error {
	var info wire.JobInfo
	err := client.Retry(ctx, func() (err error) {
		info, err = jobOf(ctx, cl, w.job)
		return err
	})
	if err != nil {
		return err
	}
	f := newFollower(t, scr, info.Terms.Shards)
	f.isElasticPool = cl.IsElasticPool(ctx, info.Terms)
	f.isDurable = info.Terms.IsDurable()
	defer f.endLine()
	f.quiet = c.String("output") != "table" && c.String("output") != "wide"
	if err := f.watch(ctx, cl, w.job); err != nil {
		if ctx.Err() != nil && localnode.HostsNode(c) {
			return &term.Refusal{Status: 130,
				Text: "interrupted: " + w.job.JobID() + " was not cancelled, and is suspended",
				Next: "meshctl job wait " + w.job.JobID()}
		}
		return err
	}
	localnode.ClearForeground(c, w.job)
	scr.Close()
	o, err := gather(ctx, cl, w.job, f.end)
	if err != nil {
		return err
	}
	if err := t.printRemainingOutput(ctx, cl, f, o); err != nil {
		return err
	}
	f.endLine()
	t.explainFailures(ctx, cl, o)
	return cmp.Or(t.conclude(ctx, c, cl, o, w), f.printedWrong)
}

// A follower turns a job's events into progress bars and module output.
type follower struct {
	t              commands
	scr            *term.Screen
	shards, ended  uint32
	isElasticPool  bool
	isDurable      bool
	inTeam         bool
	stdout, stderr *streamPrinter
	out, err       lineTracker // writers that receive the module's stdout and stderr
	// whether to hide the module's stdout, because --output selects a machine-readable format
	quiet         bool
	places        map[uint32]string
	job           record.Ref
	pausedAttempt map[uint32]uint32 // last attempt number for which a pause was reported, by task index
	reported      map[eventKey]bool // events already handled, which the gateway sends again after a reconnection
	end           wire.JobEvent
	printedWrong  error // set if the output that was printed is not that of the result
	relaxed       bool  // a result has been reported as inexact
	stopWaiting   func()

	mu sync.Mutex // serialises the handling of events with reportSleep
}

type eventKey struct {
	kind           wire.Kind
	shard, attempt uint32
	reason         string // of a wait
}

func newFollower(t commands, scr *term.Screen, shards uint32) *follower {
	f := &follower{t: t, scr: scr, shards: shards, places: map[uint32]string{}, pausedAttempt: map[uint32]uint32{},
		reported: map[eventKey]bool{}}
	f.out.w, f.err.w = scr.Words(t.Out), scr.Words(t.Err)
	f.stdout, f.stderr = newStreamPrinter(&f.out), newStreamPrinter(&f.err)
	return f
}

// endLine terminates an unfinished line of module output. The newline goes to stderr, so that stdout holds only the
// module's bytes.
func (f *follower) endLine() {
	if f.out.open || f.err.open {
		fmt.Fprintln(f.t.Err)
	}
	f.out.open, f.err.open = false, false
}

// say prints a status line if stderr is a terminal.
func (f *follower) say(label, text string) {
	// End any partial line of module output first. While progress bars are shown, there is no such line.
	if f.t.Live() && f.scr.Off {
		f.endLine()
	}
	f.scr.Say(label, text)
}

// watch handles events until the job has ended. It reconnects if the gateway is unavailable for less than
// client.MaxOutage.
func (f *follower) watch(ctx context.Context, cl *client.Client, job record.Ref) error {
	f.job = job
	f.inTeam = cl.IsTeam()
	if f.isDurable {
		polling, stop := context.WithCancel(ctx)
		var wg sync.WaitGroup
		defer wg.Wait()
		defer stop()
		wg.Go(func() { f.reportSleep(polling, cl) })
	}
	for last := time.Now(); ; {
		received, err := f.listen(ctx, cl, job)
		var remote *wire.Error
		switch {
		case f.end.Kind == wire.Ended:
			return nil
		case ctx.Err() != nil:
			return &term.Refusal{Status: 130,
				Text: "interrupted: " + job.JobID() + " was not cancelled and is still running",
				Next: "meshctl job wait " + job.JobID()}
		case errors.As(err, &remote) && remote.Code != wire.Unavailable && remote.Code != wire.Internal:
			return err
		case received:
			last = time.Now()
		}
		if time.Since(last) > client.MaxOutage {
			return &term.Refusal{Status: 1,
				Text: fmt.Sprintf("%s: no response from the gateway for %v: %v", job.JobID(), client.MaxOutage, err),
				Next: "meshctl job wait " + job.JobID()}
		}
		select {
		case <-ctx.Done():
		case <-time.After(rewatchDelay):
		}
	}
}

func (f *follower) listen(ctx context.Context, cl *client.Client, job record.Ref) (received bool, err error) {
	defer f.endWait()
	for e, err := range cl.Watch(ctx, job, true) {
		f.endWait()
		f.mu.Lock()
		if err == nil {
			received, err = true, f.handle(e)
		}
		if err == nil && e.Kind == wire.Waiting && (len(f.places) == 0 || e.Attempt > 1) {
			f.explainWait(ctx, cl, e)
		}
		f.mu.Unlock()
		if err != nil {
			return received, err
		}
		if e.Kind == wire.Ended {
			return true, nil
		}
	}
	return received, nil
}

// handle updates the progress bars or prints output for one job event.
func (f *follower) handle(e wire.JobEvent) error {
	mayWake := f.isDurable && e.Kind == wire.Leased // A service keeps its attempt's number when it wakes.
	if e.Kind != wire.Progress && e.Kind != wire.Said && e.Kind != wire.Paused && !mayWake {
		key := eventKey{kind: e.Kind, shard: e.Shard, attempt: e.Attempt}
		if e.Kind == wire.Waiting {
			key.reason = e.Text
		}
		if f.reported[key] {
			return nil
		}
		f.reported[key] = true
	}
	name := "task"
	if f.shards > 1 {
		name = fmt.Sprintf("task %d", e.Shard)
	}
	switch e.Kind {
	case wire.Auctioned:
		if a := e.Auction; a != nil && f.inTeam {
			f.say("placed", fmt.Sprintf("%s fit · %s", term.Fit(*a), humanize.Span(a.Took)))
		} else if a != nil {
			f.say("auction", fmt.Sprintf("%s · %d won · %s", term.Fit(*a), a.Won, humanize.Span(a.Took)))
		}
	case wire.Waiting:
		f.bar(name, 0, 0, "waiting: "+waitText(e))
	case wire.Leased:
		f.places[e.Shard] = placeText(e.Node, e.Device, e.RTT)
		f.bar(name, 0, 0, f.places[e.Shard])
	case wire.Progress:
		f.bar(name, e.Done, e.Total, f.places[e.Shard]+" · "+progressText(e.Done, e.Total, e.Text))
	case wire.Paused:
		f.paused(name, e)
	case wire.Said:
		return f.printOutput(e)
	case wire.Lost:
		f.say(name, fmt.Sprintf("node %s was lost; rescheduling the task", e.Node.Short()))
	case wire.Preempted:
		f.say(name, fmt.Sprintf("preempted on %s by a task that comes first; rescheduling", e.Node.Short()))
	case wire.Settled:
		f.ended++
		f.scr.Done(name)
		f.noteRelaxed(e)
		if f.shards > term.MaxBars {
			f.scr.At("tasks", uint64(f.ended), uint64(f.shards), fmt.Sprintf("%d of %d", f.ended, f.shards))
		}
	case wire.Checking:
		f.bar(name, 0, 0, "checking the result")
	case wire.Rejected:
		f.ended--
		f.say(name, fmt.Sprintf("the result from %s failed its check; running the task again", e.Node.Short()))
	case wire.Ended:
		f.end = e
		if info := (wire.JobInfo{Reason: e.Reason, Err: e.Err}); info.Stopped() && info.OperatorNote() != "" {
			f.say("stopped", term.Clean(info.OperatorNote()))
		}
	}
	return nil
}

// noteRelaxed reports, once per job, that a result is not exact.
func (f *follower) noteRelaxed(e wire.JobEvent) {
	if f.relaxed || e.Receipt == nil || !e.Receipt.Value.Relaxed {
		return
	}
	f.relaxed = true
	f.say("inexact", fmt.Sprintf("node %s has used an inexact device or inexact kernels, so another may give other bits",
		e.Node.Short()))
}

// paused reports, once per attempt, that a task is paused because its credits ran out.
func (f *follower) paused(name string, e wire.JobEvent) {
	f.bar(name, 0, 0, f.places[e.Shard]+" · paused: the credits reserved for it are used up")
	if f.pausedAttempt[e.Shard] == e.Attempt {
		return
	}
	f.pausedAttempt[e.Shard] = e.Attempt
	text := fmt.Sprintf("%s has used up the credits reserved for it; to continue, run: meshctl account top-up %s CREDITS",
		name, f.job.JobID())
	if f.t.Live() {
		f.say("paused", text)
	} else {
		f.endLine()
		// Print the pause notice even without a terminal. Otherwise a script would hang with no explanation.
		f.t.State("paused", text)
	}
}

func (f *follower) bar(name string, done, total uint64, text string) {
	if f.shards <= term.MaxBars {
		f.scr.At(name, done, total, term.Clean(text))
	}
}

// isLive reports whether a task's output is printed as it comes. That of other tasks is printed at the end, in order.
func (f *follower) isLive(shard uint32) bool { return f.shards == 1 || f.isElasticPool && shard == 0 }

func (f *follower) printOutput(e wire.JobEvent) error {
	switch {
	case !f.isLive(e.Shard):
		return nil
	case e.Stream == wire.Stdout && !f.quiet:
		return f.stdout.take(e.Offset, e.Data)
	case e.Stream == wire.Stderr:
		return f.stderr.take(e.Offset, e.Data)
	}
	return nil
}

func progressText(done, total uint64, text string) string {
	s := fmt.Sprint(done)
	if total > 0 {
		s = fmt.Sprintf("%d/%d", done, total)
	}
	if text != "" {
		s += " " + text
	}
	return s
}

// placeText describes the node and device on which a task runs.
func placeText(node record.NodeID, d *record.Device, rtt record.Millis) string {
	s := node.Short()
	if d != nil {
		s += " · " + term.Device(*d)
	}
	if rtt > 0 {
		s += fmt.Sprintf(" · RTT %d ms", rtt)
	}
	return s
}
