package cli

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/jobspec"
	"idlemesh/cli/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
)

// watchTimeout is how long a job is watched without a word from its gateway.
const watchTimeout = time.Minute

// followOptions says what to follow and what to leave behind.
type followOptions struct {
	job      record.Ref
	settings []jobspec.Setting // for job.yaml; nil where they are not known
}

// follow waits for a job's end while the module's words come out, and prints what
// came of it.
func (t commands) follow(ctx context.Context, c *cli.Context, cl *client.Client, scr *term.Screen, w followOptions) error {
	var info wire.JobInfo
	err := client.Retry(ctx, func() (err error) {
		info, err = jobOf(ctx, cl, w.job)
		return err
	})
	if err != nil {
		return err
	}
	f := newFollower(t, scr, info.Terms.Shards)
	defer f.endLine()
	f.quiet = c.String("output") != "table" && c.String("output") != "wide"
	if err := f.watch(ctx, cl, w.job); err != nil {
		return err
	}
	scr.Close()
	o, err := gather(ctx, cl, w.job, f.end)
	if err != nil {
		return err
	}
	if err := t.finishWords(ctx, cl, f, o); err != nil {
		return err
	}
	f.endLine()
	return t.conclude(ctx, c, cl, o, w)
}

// A follower folds a job's events.
type follower struct {
	t              commands
	scr            *term.Screen
	shards, ended  uint32
	stdout, stderr *streamPrinter
	out, err       lineWatch // where they print
	quiet          bool      // stdout is for data that is not the module's
	places         map[uint32]string
	job            record.Ref
	short          map[uint32]uint32 // the last attempt of each task that stood still
	end            wire.JobEvent
}

func newFollower(t commands, scr *term.Screen, shards uint32) *follower {
	f := &follower{t: t, scr: scr, shards: shards, places: map[uint32]string{}, short: map[uint32]uint32{}}
	f.out.w, f.err.w = scr.Words(t.Out), scr.Words(t.Err)
	f.stdout, f.stderr = newStreamPrinter(&f.out), newStreamPrinter(&f.err)
	return f
}

// endLine lets our next words begin a line. It writes to stderr: stdout stays the module's bytes.
func (f *follower) endLine() {
	if f.out.open || f.err.open {
		fmt.Fprintln(f.t.Err)
	}
	f.out.open, f.err.open = false, false
}

// say tells a person at a terminal what happens to the job.
func (f *follower) say(label, text string) {
	if f.t.Live() && f.scr.Off { // while bars are drawn, no line is open there
		f.endLine()
	}
	f.scr.Say(label, text)
}

// watch takes events until the job has ended. A gateway that is gone for a while may
// come back.
func (f *follower) watch(ctx context.Context, cl *client.Client, job record.Ref) error {
	f.job = job
	for last := time.Now(); ; {
		heard, err := f.listen(ctx, cl, job)
		var far *wire.Error
		switch {
		case f.end.Kind == wire.Ended:
			return nil
		case ctx.Err() != nil:
			return &term.Refusal{Status: 130, Text: "interrupted: " + job.JobID() + " is not cancelled and can be waited for",
				Next: "meshctl job wait " + job.JobID()}
		case errors.As(err, &far) && far.Code != wire.Unavailable && far.Code != wire.Internal:
			return err
		case heard:
			last = time.Now()
		}
		if time.Since(last) > watchTimeout {
			return &term.Refusal{Status: 1, Text: fmt.Sprintf("%s: no word from the gateway for %v: %v", job.JobID(), watchTimeout, err),
				Next: "meshctl job wait " + job.JobID()}
		}
		select {
		case <-ctx.Done():
		case <-time.After(time.Second):
		}
	}
}

func (f *follower) listen(ctx context.Context, cl *client.Client, job record.Ref) (heard bool, err error) {
	f.ended = 0 // what was kept comes again
	for e, err := range cl.Watch(ctx, job, true) {
		if err == nil {
			heard, err = true, f.take(e)
		}
		if err != nil {
			return heard, err
		}
		if e.Kind == wire.Ended {
			return true, nil
		}
	}
	return heard, nil
}

// take folds one event.
func (f *follower) take(e wire.JobEvent) error {
	name := "task"
	if f.shards > 1 {
		name = fmt.Sprintf("task %d", e.Shard)
	}
	switch e.Kind {
	case wire.Auctioned:
		if a := e.Auction; a != nil {
			f.say("auction", fmt.Sprintf("%s · %d won · %s", term.Fit(*a), a.Won, humanize.Span(a.Took)))
		}
	case wire.Waiting:
		text := "all who fit are busy"
		if e.Auction != nil {
			text = term.Fit(*e.Auction) + ", none free"
		}
		f.bar(name, 0, 0, "waiting: "+text)
	case wire.Leased:
		f.places[e.Shard] = placeText(e.Node, e.Device, e.RTT)
		f.bar(name, 0, 0, f.places[e.Shard])
	case wire.Progress:
		f.bar(name, e.Done, e.Total, f.places[e.Shard]+" · "+progressText(e.Done, e.Total, e.Text))
	case wire.Paused:
		f.paused(name, e)
	case wire.Said:
		return f.said(e)
	case wire.Lost:
		f.say(name, fmt.Sprintf("%s was lost: the task goes elsewhere", e.Node.Short()))
	case wire.Preempted:
		f.say(name, fmt.Sprintf("it makes room on %s for a task of a better tier, and goes on elsewhere", e.Node.Short()))
	case wire.Settled:
		f.ended++
		f.scr.Done(name)
		if f.shards > term.MaxBars {
			f.scr.At("tasks", uint64(f.ended), uint64(f.shards), fmt.Sprintf("%d of %d", f.ended, f.shards))
		}
	case wire.Ended:
		f.end = e
	}
	return nil
}

// paused says once of each attempt that it stands still for want of funds.
func (f *follower) paused(name string, e wire.JobEvent) {
	f.bar(name, 0, 0, f.places[e.Shard]+" · paused: the credits reserved for it are used up")
	if f.short[e.Shard] == e.Attempt {
		return
	}
	f.short[e.Shard] = e.Attempt
	text := fmt.Sprintf("%s has used up the credits reserved for it; it goes on after: meshctl account top-up %s CREDITS", name, f.job.JobID())
	if f.t.Live() {
		f.say("paused", text)
	} else {
		f.endLine()
		f.t.State("paused", text) // else a script would wait and not know for what
	}
}

func (f *follower) bar(name string, done, total uint64, text string) {
	if f.shards <= term.MaxBars {
		f.scr.At(name, done, total, term.Clean(text))
	}
}

func (f *follower) said(e wire.JobEvent) error {
	switch {
	case f.shards > 1: // theirs come in order, at the end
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

// placeText says where a task runs.
func placeText(node record.NodeID, d *record.Device, rtt record.Millis) string {
	s := node.Short()
	if d != nil {
		s += " · " + term.Device(*d)
	}
	if rtt > 0 {
		s += fmt.Sprintf(" · %d ms away", rtt)
	}
	return s
}
