package cmd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/handover"
	"idlemesh/cli/internal/jobspec"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/report/ledgerview"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
)

func (t commands) jobCommand() *cli.Command {
	outputDir := &cli.StringFlag{Name: "output-dir", Usage: "Save outputs, stdout and proof.tlog to `DIR`"}
	return &cli.Command{Name: "job", Usage: "Inspect and manage your jobs", Subcommands: []*cli.Command{
		{
			Name: "list", Usage: "List your jobs, newest first",
			Description: "meshctl job list\nmeshctl job list --label run=7 -o name\nmeshctl job list --limit 20 -o json\n" +
				"meshctl job list --all",
			Flags: []cli.Flag{
				&cli.BoolFlag{Name: "all", Usage: "Show a team's queue instead: the running and waiting jobs of all members"},
				&cli.UintFlag{Name: "limit", Value: 100, Usage: "List at most `N` jobs"},
				&cli.StringSliceFlag{Name: "label", Usage: "List only jobs with the label `KEY=VALUE` (repeatable)"},
			},
			Action: term.NoOperands(t.jobList),
		},
		t.singleJobCommand("get", "Show a job and its tasks",
			"meshctl job get j-5wq2k7rn\nmeshctl job get j-5wq -o yaml", t.jobGet),
		t.singleJobCommand("explain", "Explain which nodes won or lost a job's auction, and how long each phase took",
			"meshctl job explain j-5wq2k7rn", t.market().ExplainJob),
		t.singleJobCommand("wait", "Wait for a job to end and print its output",
			"meshctl job wait j-5wq2k7rn\nmeshctl job wait j-5wq2k7rn --output-dir out", t.jobWait, outputDir),
		t.singleJobCommand("logs", "Print a job's stdout, stderr and log",
			"meshctl job logs\nmeshctl job logs j-5wq2k7rn --follow", t.jobLogs,
			&cli.BoolFlag{Name: "follow", Aliases: []string{"f"}, Usage: "Stream output until the job ends"}),
		t.singleJobCommand("result", "List or download a job's outputs",
			"meshctl job result j-5wq2k7rn\nmeshctl job result j-5wq2k7rn --output-dir out\n"+
				"meshctl job result j-5wq2k7rn --latest --output-dir out", t.jobResult, outputDir,
			&cli.BoolFlag{
				Name:  "latest",
				Usage: "Use the latest checkpoint of a job that is running, or that did not reach its end",
			},
			&cli.BoolFlag{
				Name:  "unverified",
				Usage: "Take the checkpoint of a job with --verify, although that check does not cover it",
			},
			&cli.StringSliceFlag{
				Name: "include", KeepSpace: true,
				Usage: "Take only the output files whose names start with `PREFIX` (repeatable)",
			},
			&cli.StringFlag{Name: "max-size", Usage: "Leave out the output files that are larger than `SIZE`"}),
		t.singleJobCommand("replay", "Re-run a job from its recorded transcripts to verify its receipts and outputs",
			"meshctl submit m.wasm --transcript --detach -o name\nmeshctl job replay j-5wq2k7rn\nmeshctl job replay "+
				"j-5wq2k7rn --task 3 -o json", t.jobReplay,
			&cli.Uint64Flag{Name: "task", Usage: "Replay only task `N`"},
			&cli.BoolFlag{
				Name:  "compute",
				Usage: "Also download the inputs, recompute the device results and compare them bit for bit",
			},
			&cli.StringFlag{Name: "module", Usage: "Read the module from `FILE`, if the gateway no longer has it"},
			&cli.StringSliceFlag{
				Name:  "secret",
				Usage: "Supply a secret that the job used, as `NAME=PATH` (repeatable)",
			}),
		t.singleJobCommand("check",
			"Have an ended job's results recomputed; you pay their price again only if they are right",
			"meshctl job check j-5wq2k7rn\nmeshctl job check j-5wq2k7rn -o json", t.jobCheck),
		t.forOperators(t.singleJobCommand("stop", "End a job after its current step, and keep its outputs as of that step",
			"meshctl job stop j-5wq2k7rn\nmeshctl job result j-5wq2k7rn --output-dir out", t.jobStop)),
		t.forOperators(t.jobCancelCommand()),
		t.singleJobCommand("erase", "Delete an ended job's module, inputs and outputs from its gateways",
			"meshctl job erase j-5wq2k7rn", t.jobErase),
	}}
}

// singleJobCommand builds a command that resolves one job ID and then runs the given callback. Without an ID, a command
// that changes nothing uses the latest job.
func (t commands) singleJobCommand(
	name, usage, examples string, do func(context.Context, *cli.Context, *client.Client, wire.JobInfo) error,
	flags ...cli.Flag,
) *cli.Command {
	least, operand := 1, "JOB"
	if slices.Contains([]string{"get", "explain", "wait", "logs", "result", "replay"}, name) {
		least, operand, usage = 0, "[JOB]", usage+" (default: your latest job)"
	}
	return &cli.Command{Name: name, Usage: usage, ArgsUsage: operand, Description: examples, Flags: flags,
		Action: term.WithOperands(least, 1, func(c *cli.Context, args []string) (err error) {
			var prefix string
			if len(args) > 0 {
				if prefix, err = jobspec.JobPrefix(args[0]); err != nil {
					return err
				}
			}
			return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
				info, err := t.findJobOrLatest(ctx, cl, prefix)
				if err != nil {
					return err
				}
				return do(ctx, c, cl, info)
			})
		})}
}

func (t commands) findJobOrLatest(ctx context.Context, cl *client.Client, prefix string) (wire.JobInfo, error) {
	if prefix != "" {
		return jobspec.FindJob(ctx, cl, prefix)
	}
	for j, err := range cl.Jobs(ctx, wire.JobsRequest{Limit: 1}) {
		if err == nil {
			t.Hint("job", j.Job.JobID())
		}
		return j, err
	}
	return wire.JobInfo{}, &term.Refusal{Status: 5, Text: "you have no jobs yet", Next: "meshctl submit hello"}
}

func jobOf(ctx context.Context, cl *client.Client, job record.Ref) (wire.JobInfo, error) {
	return jobspec.FindJob(ctx, cl, job.String())
}

type jobView struct {
	Job     string      `json:"job"`
	Ref     record.Ref  `json:"ref"`
	Name    string      `json:"name"`
	State   string      `json:"state"`
	Stopped bool        `json:"stopped,omitempty"` // `job stop` has ended the job
	Reason  string      `json:"reason,omitempty"`
	Error   string      `json:"error,omitempty"` // why the job failed
	Created term.Stamp  `json:"created"`
	Ended   *term.Stamp `json:"ended"`
	Shards  uint32      `json:"shards"`
	taskCounts
	Spent          record.Amount     `json:"spent_ucr"`
	MaxTotal       record.Amount     `json:"max_total_ucr"`
	MaxPrice       record.Amount     `json:"max_price_ucr_per_gpu_hour"`
	MaxPreemptions uint32            `json:"max_preemptions"` // maximum number of times that each task may be preempted
	Tier           record.Tier       `json:"tier"`
	Needs          record.Needs      `json:"needs"`
	Labels         map[string]string `json:"labels"`
	Entry          uint64            `json:"entry"`
	Served         *wire.Served      `json:"served,omitempty"`

	NoRetention bool `json:"no_retention,omitempty"`
	// Note says that a team's operator has cancelled or stopped the job, and why.
	Note string `json:"operator_note,omitempty"`
}

// taskCounts holds the number of a job's tasks in each state.
type taskCounts struct {
	Waiting   uint32 `json:"waiting"`
	Running   uint32 `json:"running"`
	Done      uint32 `json:"done"`
	Failed    uint32 `json:"failed"`
	Cancelled uint32 `json:"cancelled"`
}

func viewJob(ctx context.Context, cl *client.Client, i wire.JobInfo) jobView {
	v := jobView{Served: i.Served, Job: i.Job.JobID(), Ref: i.Job, Name: i.Name, State: term.JobState(i),
		Created: term.Stamp(i.Created), Shards: i.Terms.Shards,
		taskCounts: taskCounts{i.Waiting, i.Running, i.Done, i.Failed, i.Cancelled()}, Spent: i.Spent,
		MaxTotal: i.Terms.MaxTotal + i.Added,
		MaxPrice: i.Terms.MaxPrice, MaxPreemptions: i.Terms.Preemptions, Tier: i.Terms.Tier, Needs: i.Terms.Needs,
		Labels: i.Labels, Entry: i.Entry, Stopped: i.Stopped(), NoRetention: i.Terms.NoRetention}
	v.Note = i.OperatorNote()
	if v.Labels == nil {
		v.Labels = map[string]string{}
	}
	if i.Ended != 0 {
		v.Ended = new(term.Stamp(i.Ended))
	}
	v.Reason, v.Error = endingOf(ctx, cl, i)
	return v
}

var jobColumns = [...]term.Column[jobView]{
	{Head: "job", Cell: func(v jobView) string { return v.Job }},
	{Head: "module", Cell: func(v jobView) string { return v.Name }},
	{Head: "state", Cell: func(v jobView) string { return v.State }},
	{Head: "tasks", Cell: func(v jobView) string { return fmt.Sprintf("%d/%d", v.Done, v.Shards) }},
	{Head: "spent", Money: true, Cell: func(v jobView) string { return humanize.Credits(v.Spent) }},
	{Head: "age", Cell: func(v jobView) string { return v.Created.Age() }},
	{Head: "took", Cell: func(v jobView) string {
		if v.Ended == nil {
			return ""
		}
		return humanize.Span(record.Millis(*v.Ended - v.Created))
	}},
	{Head: "created", Cell: func(v jobView) string { return v.Created.String() }, Wide: true},
	{Head: "error", Cell: func(v jobView) string { return v.Error }, Wide: true},
	{Head: "tier", Cell: func(v jobView) string { return v.Tier.String() }, Wide: true},
	{Head: "max total", Money: true, Cell: func(v jobView) string { return humanize.Credits(v.MaxTotal) }, Wide: true},
	{Head: "labels", Cell: func(v jobView) string { return labelText(v.Labels) }, Wide: true},
	{Head: "ref", Cell: func(v jobView) string { return v.Ref.String() }, Wide: true},
}

func (t commands) jobList(c *cli.Context) error {
	if c.Bool("all") {
		return t.listQueue(c)
	}
	q := wire.JobsRequest{Limit: uint32(min(c.Uint("limit"), 100_000))}
	for _, s := range c.StringSlice("label") {
		k, v, err := jobspec.Pair(s)
		if err != nil {
			return term.Usage("meshctl job list --help", "job list: --label: %v", err)
		}
		jobspec.Put(&q.Labels, k, v)
	}
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		var rows []jobView
		for i, err := range cl.Jobs(ctx, q) {
			if err != nil {
				return err
			}
			rows = append(rows, viewJob(ctx, cl, i))
		}
		return term.List(t.Terminal, c, rows, jobColumns[:])
	})
}

type jobDetail struct {
	jobView
	Tasks []liveTask `json:"tasks"`
	Path  wire.Path  `json:"path"` // connection from this process to the gateway
	// WhyWaiting says why a task has no provider now.
	WhyWaiting string `json:"why_waiting,omitempty"`
	// Saved is a durable service's last snapshot.
	Saved *ledgerview.LastSnapshot `json:"saved,omitempty"`
}

type liveTask struct {
	Shard   uint32 `json:"shard"`
	Attempt uint32 `json:"attempt"`
	// Preempted is the number of times that a task of a higher priority tier preempted this task.
	Preempted uint32         `json:"preemptions"`
	State     string         `json:"state"`
	Node      *record.NodeID `json:"provider"`
	Device    *record.Device `json:"device"`
	Rate      record.Amount  `json:"rate_ucr_per_gpu_hour"`
	Price     record.Amount  `json:"price_ucr"`
	// BilledFor says whether "work" or "rent" set the price of a task that has ended.
	BilledFor string `json:"billed_for,omitempty"`
	// Rent is what an hour of waiting costs a running task.
	Rent  record.Amount `json:"rent_ucr_per_hour,omitempty"`
	Done  uint64        `json:"done"`
	Total uint64        `json:"total"`
	Text  string        `json:"text"`
	Entry uint64        `json:"entry,omitempty"`
	// result of the audit, in which the gateway replays the task to check the provider's receipt
	Audit   string                  `json:"audit,omitempty"`
	Receipt *ledgerview.ReceiptView `json:"receipt"`
	ledgerview.TaskChecks

	info wire.TaskInfo
}

func viewTask(x wire.TaskInfo) liveTask {
	v := liveTask{Shard: x.Shard, Attempt: x.Attempt, Preempted: x.Preempted, State: x.State, Device: x.Device,
		Rate: x.Rate, Price: x.Price,
		Done: x.Done, Total: x.Total, Text: x.Text, Entry: x.Entry, Audit: x.Audit, info: x}
	if x.Node != (record.NodeID{}) {
		v.Node = &x.Node
	}
	if x.Receipt != nil {
		v.Receipt, v.BilledFor = ledgerview.ViewReceipt(*x.Receipt), ledgerview.Basis(x.Receipt.Value.Usage)
	}
	return v
}

// liveTasks returns a job's tasks with their rents and checks.
func liveTasks(ctx context.Context, cl *client.Client, info wire.JobInfo) ([]liveTask, error) {
	var rents map[record.Ref]record.Amount
	if info.Running > 0 {
		// A gateway can answer while the keepers are down, so the rents are shown only if they arrive quickly.
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		rents, _ = cl.HourlyRents(short, info.Job)
	}
	tasks := []liveTask{}
	var infos []wire.TaskInfo
	for x, err := range cl.Tasks(ctx, info.Job) {
		if err != nil {
			return nil, err
		}
		v := viewTask(x)
		if info.Terms.IsDurable() { // The receipt covers only the last of its leases.
			v.BilledFor = ""
		}
		if x.State == "running" || x.State == "paused" {
			v.Rent = rents[x.Lease]
		}
		tasks, infos = append(tasks, v), append(infos, x)
	}
	checks, err := ledgerview.ChecksOf(ctx, cl, info, infos)
	for i := range tasks {
		tasks[i].TaskChecks = checks[tasks[i].Shard]
	}
	return tasks, err
}

// costText returns a task's cost so far, and says if it pays rent.
func costText(v liveTask) string {
	s := humanize.Credits(v.Price)
	switch {
	case v.BilledFor == ledgerview.ForRent:
		return s + " (rent)"
	case v.Rent > 0:
		return fmt.Sprintf("%s (rent %s/h)", s, humanize.Credits(v.Rent))
	default:
		return s
	}
}

func (t commands) jobGet(ctx context.Context, c *cli.Context, cl *client.Client, info wire.JobInfo) error {
	tasks, err := liveTasks(ctx, cl, info)
	if err != nil {
		return err
	}
	d := jobDetail{jobView: viewJob(ctx, cl, info), Tasks: tasks, Path: cl.Path()}
	if info.Waiting > 0 && info.Ended == 0 {
		d.WhyWaiting, _ = cl.WhyWaiting(ctx, info.Job) // The job is shown even while it moves to another gateway.
	}
	if d.Saved, err = ledgerview.LastSnapshotOf(ctx, cl, info); err != nil {
		return err
	}
	var cols []term.Column[jobDetail]
	for _, col := range jobColumns {
		cols = append(cols, term.Column[jobDetail]{
			Head: col.Head, Wide: col.Wide && (col.Head != "error" || d.Error == ""), Money: col.Money,
			Cell: func(d jobDetail) string { return col.Cell(d.jobView) },
		})
	}
	if d.Note != d.Error {
		cols = append(cols, term.Column[jobDetail]{Head: "note", Cell: func(d jobDetail) string { return d.Note }})
	}
	cols = append(cols, term.Column[jobDetail]{Head: "waits", Cell: func(d jobDetail) string { return d.WhyWaiting }})
	cols = append(cols, term.Column[jobDetail]{Head: "path", Cell: func(d jobDetail) string {
		return localnode.PathText(d.Path)
	}})
	if info.Ended != 0 && term.ForPeople(c) {
		for _, x := range detailedBill(ctx, cl, info, tasks) {
			cols = append(cols, term.Column[jobDetail]{Head: x.label, Cell: func(jobDetail) string { return x.text }})
		}
	}
	if s := d.Served; s != nil {
		cols = append(cols, term.Column[jobDetail]{Head: "calls", Cell: func(jobDetail) string {
			return fmt.Sprintf("%d; recent latency %.1f ms at p50, %.1f ms at p99",
				s.Calls, float64(s.P50)/1000, float64(s.P99)/1000)
		}})
	}
	if info.Terms.IsDurable() {
		cols = append(cols, term.Column[jobDetail]{Head: "saved", Cell: func(d jobDetail) string { return d.Saved.String() }})
	}
	if err := term.Show(t.Terminal, c, d, cols); err != nil ||
		c.String("output") != "table" && c.String("output") != "wide" {
		return err
	}
	fmt.Fprintln(t.Out)
	defer func() {
		for _, x := range d.Tasks {
			t.printFindings(x.Shard, x.TaskChecks)
		}
	}()
	return term.List(t.Terminal, c, d.Tasks, []term.Column[liveTask]{
		{Head: "task", Cell: func(v liveTask) string { return fmt.Sprint(v.Shard) }},
		{Head: "state", Cell: func(v liveTask) string { return term.TaskState(v.info, d.Stopped) }},
		{Head: "attempt", Cell: func(v liveTask) string { return attemptText(v) }},
		{Head: "node", Cell: func(v liveTask) string {
			if v.Node == nil {
				return ""
			}
			return v.Node.Short()
		}},
		{Head: "gpu", Cell: func(v liveTask) string {
			if v.Device == nil {
				return ""
			}
			return term.Device(*v.Device)
		}},
		{Head: "progress", Cell: func(v liveTask) string { return progressText(v.Done, v.Total, v.Text) }},
		{Head: "cost", Money: true, Cell: costText},
		{Head: "check", Cell: func(v liveTask) string { return v.Cell() }},
		{Head: "entry", Cell: func(v liveTask) string { return fmt.Sprint(v.Entry) }, Wide: true},
		{Head: "audit", Cell: func(v liveTask) string { return v.Audit }, Wide: true},
	})
}

// attemptText returns a task's attempt number and how many earlier attempts were preempted.
func attemptText(v liveTask) string {
	if v.Preempted == 0 {
		return fmt.Sprint(v.Attempt)
	}
	return fmt.Sprintf("%d (%d preempted)", v.Attempt, v.Preempted)
}

func (t commands) jobWait(ctx context.Context, c *cli.Context, cl *client.Client, info wire.JobInfo) error {
	scr := term.NewScreen(t.Terminal)
	defer scr.Close()
	return t.follow(ctx, c, cl, scr, followOptions{job: info.Job})
}

// jobLogs prints the output of finished tasks. With --follow it also streams the output of running tasks.
func (t commands) jobLogs(ctx context.Context, c *cli.Context, cl *client.Client, info wire.JobInfo) error {
	encoded := c.String("output") == "json" || c.String("output") == "yaml"
	if info.Ended == 0 && c.Bool("follow") {
		handover.Report(ctx, "follow", info.Job)
		scr := &term.Screen{T: t.Terminal, Off: true}
		f := newFollower(t, scr, info.Terms.Shards)
		f.isElasticPool = cl.IsElasticPool(ctx, info.Terms)
		f.isDurable = info.Terms.IsDurable()
		f.quiet = encoded
		if err := f.watch(ctx, cl, info.Job); err != nil {
			return err
		}
		o, err := gather(ctx, cl, info.Job, f.end)
		if err != nil {
			return err
		}
		if encoded {
			return t.logRows(ctx, c, cl, o)
		}
		if err := t.printRemainingOutput(ctx, cl, f, o); err != nil {
			return err
		}
		return f.printedWrong
	}
	o, err := gather(ctx, cl, info.Job, wire.JobEvent{})
	if err != nil {
		return err
	}
	if encoded {
		return t.logRows(ctx, c, cl, o)
	}
	if info.IsAsleep() {
		t.Hint("logs", "the service is asleep; its output is in: meshctl job result "+info.Job.JobID()+" --output-dir DIR")
	} else if info.Ended == 0 {
		t.Hint("logs", "the job is still running; use --follow to stream its output")
	}
	for _, x := range o.tasks {
		if err := errors.Join(cl.Read(ctx, x.manifest.Stdout, 0, term.Foreign(t.Out), nil),
			cl.Read(ctx, x.manifest.Stderr, 0, term.Foreign(t.Err), nil),
			cl.Read(ctx, x.manifest.Log, 0, term.Foreign(t.Err), nil)); err != nil {
			return err
		}
	}
	return nil
}

type logView struct {
	Shard  uint32 `json:"shard"`
	Stream string `json:"stream"`
	Text   string `json:"text"`
	Cut    bool   `json:"cut"` // whether Text was truncated
}

func (t commands) logRows(ctx context.Context, c *cli.Context, cl *client.Client, o outcome) error {
	var rows []logView
	for _, x := range o.tasks {
		m := x.manifest
		for i, b := range []record.Blob{m.Stdout, m.Stderr, m.Log} {
			var w truncatingWriter
			if err := cl.Read(ctx, b, 0, &w, nil); err != nil {
				return err
			}
			if b.Size > 0 {
				rows = append(rows, logView{
					x.Shard, []string{"stdout", "stderr", "log"}[i], w.b.String(), b.Size > maxShownStdout,
				})
			}
		}
	}
	return term.List(t.Terminal, c, rows, nil)
}

// A truncatingWriter keeps the first maxShownStdout bytes written to it.
type truncatingWriter struct{ b strings.Builder }

func (h *truncatingWriter) Write(p []byte) (int, error) {
	h.b.Write(p[:min(len(p), maxShownStdout-h.b.Len())])
	return len(p), nil
}

func labelText(m map[string]string) string {
	var out []string
	for _, k := range slices.Sorted(maps.Keys(m)) {
		out = append(out, k+"="+m[k])
	}
	return strings.Join(out, " ")
}
