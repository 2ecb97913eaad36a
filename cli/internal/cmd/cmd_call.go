package cmd

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

func (t commands) callCommand() *cli.Command {
	return t.singleJobCommand("call", "Send a request to a job that runs as a service",
		`job=$(meshctl submit echo --service -o name)
meshctl call $job --data "hello"
meshctl call $job --data @request.json
meshctl call $job --data "hello" --repeat 100
meshctl job cancel $job`, t.call,
		&cli.StringFlag{
			Name:  "data",
			Usage: "Request body: `TEXT`, @FILE, or - for stdin; up to 256 KiB, or 1 GiB for a durable service",
		},
		&cli.UintFlag{
			Name:  "repeat",
			Usage: "Send the request `N` times, and print the latency by network path instead of the responses",
		},
		&cli.BoolFlag{
			Name:  "accept-loss",
			Usage: "Call a durable service although it has lost answered calls, or cannot be saved",
		},
		&cli.BoolFlag{Name: "pipe", Hidden: true}) // The Python package uses it.
}

// call succeeds only once the answered calls of a durable service no longer depend on this process.
func (t commands) call(ctx context.Context, c *cli.Context, cl *client.Client, info wire.JobInfo) error {
	acceptsLoss := c.Bool("accept-loss")
	if acceptsLoss {
		if err := cl.AcceptLoss(ctx, info.Job); err != nil {
			return err
		}
	}
	err := t.sendCalls(ctx, c, cl, info)
	if order, ok := errors.AsType[*client.OrderError](err); ok && order.NeedsAcceptance {
		return &term.Refusal{Status: 1, Text: err.Error(),
			Next: "call again with --accept-loss, or with accept_loss=True in Python"}
	}
	if err != nil {
		return explainEnd(ctx, cl, info.Job, err)
	}
	if c.Bool("pipe") {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, pipeEndTimeout)
		defer cancel()
	}
	ended := afterSlowCall(func() { t.Hint("waiting", "saving the call") })
	defer ended()
	if err := cl.EndCalls(ctx, info.Job); !acceptsLoss || !wire.Is(err, wire.Funds) {
		return err
	}
	return nil
}

// endPatience is how long a call waits for the gateway to record an end that the provider has reported.
const endPatience = 5 * time.Second

// explainEnd adds the cause to an error which says only that a service has ended.
func explainEnd(ctx context.Context, cl *client.Client, job record.Ref, err error) error {
	if !wire.Is(err, wire.NotFound) {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, endPatience)
	defer cancel()
	o, errGather := gather(ctx, cl, job, wire.JobEvent{})
	for errGather == nil && o.info.Ended == 0 && delay.Sleep(ctx, callRetryPause) {
		o, errGather = gather(ctx, cl, job, wire.JobEvent{})
	}
	if errGather != nil || o.info.Ended == 0 {
		return err
	}
	cause := "its module has exited"
	if o.info.Stopped() {
		cause = "it was stopped"
	}
	if failure := o.failure(); failure != nil {
		cause = failure.Error()
	}
	return &term.Refusal{Status: term.Status(err), Text: err.Error() + ": " + cause,
		Next: "meshctl job logs " + job.JobID()}
}

func (t commands) sendCalls(ctx context.Context, c *cli.Context, cl *client.Client, info wire.JobInfo) error {
	limit, inFlight := sandbox.MaxRequest, 1
	if info.Terms.IsDurable() {
		limit, inFlight = client.MaxDurableMessage, maxPipedCalls
	}
	data, err := t.requestData(c.String("data"), limit)
	if err != nil {
		return err
	}
	start := func(ctx context.Context, data []byte) func() ([]byte, error) { return startCall(ctx, cl, info, data) }
	if c.Bool("pipe") {
		greeting := pipeGreeting{MaxRequest: limit, MaxCalls: inFlight}
		return pipeCalls(ctx, t.In, t.Out, greeting, start)
	}
	if n := c.Uint("repeat"); c.IsSet("repeat") && (n == 0 || n > maxRepeat) {
		return term.Usage("", "call: --repeat must be between 1 and %d", maxRepeat)
	}
	answered := afterSlowCall(func() { t.Hint("waiting", slowCallText(info, whyWaiting(ctx, cl, info), len(data))) })
	defer answered()
	call := func() ([]byte, error) {
		defer answered()
		return start(ctx, data)()
	}
	if c.IsSet("repeat") {
		return t.repeatCall(c, cl, info, call)
	}
	answer, err := call()
	if err == nil {
		_, err = term.Foreign(t.Out).Write(answer)
	}
	return err
}

// pipeEndTimeout limits how long a program that has closed its pipe waits until its last calls are safe.
const pipeEndTimeout = 30 * time.Second

// maxPipedCalls is enough to keep the service's own window of calls full.
const maxPipedCalls = 2 * wire.MaxInFlight

// afterSlowCall runs f after a second, unless stop is called first. If f has started, stop waits for it to return.
func afterSlowCall(f func()) (stop func()) {
	done := make(chan struct{})
	timer := time.AfterFunc(time.Second, func() {
		defer close(done)
		f()
	})
	return sync.OnceFunc(func() {
		if !timer.Stop() {
			<-done
		}
	})
}

// whyWaiting returns what keeps a service from getting a provider now, or "" if nothing does.
func whyWaiting(ctx context.Context, cl *client.Client, info wire.JobInfo) string {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	why, err := cl.WhyWaiting(ctx, info.Job)
	if wire.IsUnreachable(err) || errors.Is(err, context.DeadlineExceeded) {
		return "the gateway does not answer"
	}
	return why
}

// slowCallText says what a call probably waits for, given the job's state before it.
func slowCallText(info wire.JobInfo, whyWaiting string, size int) string {
	var reasons []string
	if info.IsAsleep() {
		reasons = append(reasons, "waking the service")
	} else if info.Waiting > 0 && info.Running == 0 {
		reasons = append(reasons, "the service has no provider yet")
	}
	if whyWaiting != "" {
		reasons = append(reasons, whyWaiting)
	}
	if size > sandbox.MaxRequest {
		reasons = append(reasons, "sending "+humanize.Size(uint64(size)))
	}
	return cmp.Or(strings.Join(reasons, " · "), "the service has not replied yet")
}

// startCall implements startFunc for a job. It retains the request, so the caller must not modify that afterwards.
func startCall(ctx context.Context, cl *client.Client, info wire.JobInfo, data []byte) func() ([]byte, error) {
	if !info.Terms.IsDurable() {
		reply, err := callWithRetry(ctx, cl, info, data)
		return func() ([]byte, error) { return reply, err }
	}
	pending, err := cl.StartCall(ctx, info.Job, data)
	for wire.Is(err, wire.Unavailable) && delay.Sleep(ctx, callRetryPause) {
		pending, err = cl.StartCall(ctx, info.Job, data)
	}
	if err != nil {
		return func() ([]byte, error) { return nil, err }
	}
	return pending.Wait
}

const callRetryPause = 100 * time.Millisecond

// callWithRetry calls a service, retrying while it has no node yet or its request queue is full.
func callWithRetry(ctx context.Context, cl *client.Client, info wire.JobInfo, data []byte) ([]byte, error) {
	for {
		answer, err := cl.Call(ctx, info.Job, data)
		if !wire.Is(err, wire.Unavailable) {
			return answer, err
		}
		select {
		case <-time.After(callRetryPause):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// maxRepeat bounds the memory that the latency samples of --repeat take.
const maxRepeat = 1_000_000

// A pathLatency summarises the calls that took one kind of path.
type pathLatency struct {
	Path  string `json:"path"`
	Calls int    `json:"calls"`
	First int64  `json:"first_ms"` // time from the start of the first call until this path was first used
	P50   uint64 `json:"p50_us"`
	P99   uint64 `json:"p99_us"`
	Why   string `json:"why"`

	samples []uint64
}

// repeatCall calls a service several times in sequence, and prints the latencies by path.
func (t commands) repeatCall(c *cli.Context, cl *client.Client, info wire.JobInfo, call func() ([]byte, error)) error {
	var rows []*pathLatency
	start := time.Now()
	for range c.Uint("repeat") {
		path, why := summarizePaths(cl.ServicePaths(info.Job))
		i := slices.IndexFunc(rows, func(r *pathLatency) bool { return r.Path == path })
		if i < 0 {
			i, rows = len(rows), append(rows, &pathLatency{Path: path, First: time.Since(start).Milliseconds()})
		}
		begin := time.Now()
		if _, err := call(); err != nil {
			return err
		}
		rows[i].samples, rows[i].Why = append(rows[i].samples, uint64(time.Since(begin).Microseconds())), why
	}
	for _, r := range rows {
		slices.Sort(r.samples)
		r.Calls = len(r.samples)
		r.P50, r.P99 = r.samples[r.Calls/2], r.samples[r.Calls*99/100]
	}
	return term.List(t.Terminal, c, rows, []term.Column[*pathLatency]{
		{Head: "path", Cell: func(r *pathLatency) string { return r.Path }},
		{Head: "calls", Cell: func(r *pathLatency) string { return fmt.Sprint(r.Calls) }},
		{Head: "first used", Cell: func(r *pathLatency) string { return fmt.Sprintf("%d ms", r.First) }},
		{Head: "p50", Cell: func(r *pathLatency) string { return microsText(r.P50) }},
		{Head: "p99", Cell: func(r *pathLatency) string { return microsText(r.P99) }},
		{Head: "why", Cell: func(r *pathLatency) string { return r.Why }},
	})
}

// summarizePaths joins the distinct names and reasons of the paths to a service's tasks.
func summarizePaths(paths []wire.Peer) (name, why string) {
	var names, reasons []string
	for _, p := range paths {
		names, reasons = append(names, p.Path), append(reasons, p.Why)
	}
	return strings.Join(slices.Compact(sorted(names)), "+"), strings.Join(slices.Compact(sorted(reasons)), "; ")
}

// requestData returns the request that --data names. It does not read a file that is larger than the limit.
func (t commands) requestData(text string, limit int) ([]byte, error) {
	from := io.Reader(strings.NewReader(text))
	if name, file := strings.CutPrefix(text, "@"); file {
		f, err := os.Open(name)
		if err != nil {
			return nil, term.Usage("", "call: %v", err)
		}
		defer f.Close()
		from = f
	} else if text == "-" {
		from = t.In
	}
	b, isWhole, err := readUpTo(from, limit)
	if err != nil || isWhole {
		return b, err
	}
	limitText := fmt.Sprintf("%d KiB", limit>>10)
	if limit >= 1<<30 {
		limitText = fmt.Sprintf("%d GiB", limit>>30)
	}
	return nil, term.Usage("", "call: %.40q: the request exceeds the limit of %s", text, limitText)
}

// readUpTo reads r to its end, unless it has more bytes than the limit. A regular file takes a single allocation.
func readUpTo(r io.Reader, limit int) (b []byte, isWhole bool, err error) {
	size := remainingSize(r)
	if size > int64(limit) {
		return nil, false, nil
	}
	r = io.LimitReader(r, int64(limit)+1)
	if size == 0 {
		b, err = io.ReadAll(r)
		return b, len(b) <= limit, err
	}
	buffer := bytes.NewBuffer(make([]byte, 0, size+bytes.MinRead))
	_, err = buffer.ReadFrom(r)
	return buffer.Bytes(), buffer.Len() <= limit, err
}

// remainingSize returns the number of unread bytes in a regular file, and zero for any other reader.
func remainingSize(r io.Reader) int64 {
	f, isFile := r.(*os.File)
	if !isFile {
		return 0
	}
	info, statErr := f.Stat()
	offset, seekErr := f.Seek(0, io.SeekCurrent)
	if statErr != nil || seekErr != nil || !info.Mode().IsRegular() {
		return 0
	}
	return max(info.Size()-offset, 0)
}
