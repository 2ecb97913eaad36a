package cmd

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/report/ledgerview"
	"idlemesh/cli/internal/term"
	"idlemesh/cli/internal/toolchain/stacktrace"
	"idlemesh/ledger/record"
	"idlemesh/ledger/tree"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

// maxShownStdout is the maximum number of bytes of a task's stdout that JSON output includes. The --output-dir flag
// saves the complete stdout.
const maxShownStdout = 64 << 10

// An outcome holds the results of a job and its tasks.
type outcome struct {
	info  wire.JobInfo
	end   wire.JobEvent // the job's final event; zero if this process did not receive that event
	tasks []taskOutcome
	// The service field sums up the leases of a durable service, and is nil for other jobs.
	service []meteredRun
	// inTeam is set if the job's mesh is a team, whose output leaves money out.
	inTeam bool
}

type taskOutcome struct {
	wire.TaskInfo
	manifest record.Manifest
	checks   ledgerview.TaskChecks
	proof    tree.Proof        // verified proof that the ledger includes the payment for this task
	head     uint64            // number of ledger entries in the Merkle tree that the proof refers to
	renamed  map[string]string // local file name of each output that was saved under a different name, by original name
	stopped  bool              // `job stop` ended the task, which is not a failure
	exported bool              // the manifest is that of the task's checkpoint

	exportFailure error // why the module has not written all outputs of that checkpoint
}

// gather collects a job's results and verifies that the ledger includes each receipt. Receipt signatures are verified
// on decoding, and blob hashes on reading.
func gather(ctx context.Context, cl *client.Client, job record.Ref, end wire.JobEvent) (o outcome, err error) {
	err = client.Outlast(ctx, func() error {
		o, err = gatherOnce(ctx, cl, job, end)
		return err
	})
	return o, err
}

func gatherOnce(ctx context.Context, cl *client.Client, job record.Ref, end wire.JobEvent) (outcome, error) {
	o := outcome{end: end, inTeam: cl.IsTeam()}
	var err error
	if o.info, err = jobOf(ctx, cl, job); err != nil {
		return o, err
	}
	if o.service, err = serviceRuns(ctx, cl, o.info); err != nil {
		return o, err
	}
	var infos []wire.TaskInfo
	for info, err := range cl.Tasks(ctx, job) {
		if err != nil {
			return o, err
		}
		x := taskOutcome{TaskInfo: info}
		if info.Receipt != nil {
			x.stopped = o.info.Stopped() && info.Receipt.Value.End == record.Cancelled
			if err := x.check(ctx, cl); err != nil {
				return o, fmt.Errorf("task %d: %w", info.Shard, err)
			}
		}
		if o.withholds() {
			x.manifest = record.Manifest{}
		}
		o.tasks, infos = append(o.tasks, x), append(infos, info)
	}
	checks, err := ledgerview.ChecksOf(ctx, cl, o.info, infos)
	for i := range o.tasks {
		o.tasks[i].checks = checks[o.tasks[i].Shard]
	}
	return o, err
}

func (x *taskOutcome) check(ctx context.Context, cl *client.Client) (err error) {
	if x.manifest, err = cl.Manifest(ctx, x.Receipt.Value); err != nil {
		return err
	}
	return x.prove(ctx, cl)
}

// prove verifies that the ledger includes the payment for the task's receipt.
func (x *taskOutcome) prove(ctx context.Context, cl *client.Client) (err error) {
	if x.proof, err = cl.Prove(ctx, x.Entry); err != nil {
		return err
	}
	proven, err := tree.Check(x.proof, cl.Mesh())
	if err != nil {
		return wire.Refuse(wire.Unverified, err.Error())
	}
	x.head = proven.Head.Size
	s := proven.Entry.Value.Settle
	if s == nil || s.Receipt.Ref() != x.Receipt.Ref() || proven.Index != x.Entry {
		return wire.Refuse(wire.Unverified,
			fmt.Sprintf("ledger entry %d is not the payment for this task's receipt", x.Entry))
	}
	// The tenant's signed payment voucher also covers earlier attempts on nodes that were lost.
	x.Price = max(x.Price, s.Voucher.Value.Amount)
	return nil
}

func (o outcome) state() string {
	if s := term.JobState(o.info); s != "done" || o.failure() == nil || o.isStoppedByOperator() {
		return s
	}
	if o.info.Reason == record.ByTenant && !o.info.Stopped() { // The job is a model's replica.
		return "done"
	}
	return "failed"
}

func (o outcome) isStoppedByOperator() bool { return o.info.Stopped() && o.info.OperatorNote() != "" }

// failure returns the error that the command exits with, or nil if the job succeeded.
func (o outcome) failure() error {
	id := o.info.Job.JobID()
	if o.isStoppedByOperator() { // Its owner has not asked for that, and a script must not take the work for complete.
		return &term.Refusal{Status: 1, Text: id + ": " + o.info.OperatorNote(),
			Next: "meshctl job result " + id + " --output-dir DIR saves its work so far"}
	}
	if term.IsRefuted(o.info) || o.info.OperatorNote() != "" { // That is why its task was cancelled.
		return fmt.Errorf("%s: %w", id, o.info.Err)
	}
	for _, x := range o.tasks {
		if err := x.failure(id, len(o.tasks) > 1); err != nil {
			return err
		}
	}
	switch {
	case o.info.Stopped():
		return nil
	case o.end.Err != nil:
		return fmt.Errorf("%s: %w", id, o.end.Err)
	case o.info.Err != nil: // This process missed the job's final event, so use the error from the job's status.
		return fmt.Errorf("%s: %w", id, o.info.Err)
	case o.info.Ended == 0 || o.info.Reason == record.Finished:
		return nil
	}
	code := map[record.Reason]int{record.Expired: 3, record.Unaffordable: 6}[o.info.Reason]
	return &term.Refusal{
		Status: max(code, 1), Text: fmt.Sprintf("%s: the job ended early: %s", id, o.info.Reason),
		Next: "meshctl job get " + id,
	}
}

// outputLimitReached matches the sandbox's errors for a file and for a stream. Snapshots store them, so they are the
// same in every release.
var outputLimitReached = regexp.MustCompile(`the (limit of output|output limit of \d+ bytes) was reached`)

func (x taskOutcome) failure(id string, several bool) error {
	if !x.failed() {
		return nil
	}
	if several {
		id = fmt.Sprintf("%s: task %d", id, x.Shard)
	}
	if r := x.Receipt.Value; r.End == record.TimedOut {
		return &term.Refusal{
			Status: int(r.ExitCode()), Text: id + ": " + x.failureText(), Next: "meshctl submit … --timeout TIME",
		}
	}
	cause, _ := stacktrace.Cut(x.failureText()) // explainFailures prints the frames.
	refusal := &term.Refusal{Status: 1, Text: id + ": " + cause}
	if x.Receipt.Value.End == record.OverLimit && outputLimitReached.MatchString(cause) {
		refusal.Next = "meshctl submit … --max-output SIZE"
	}
	return refusal
}

// printRemainingOutput prints the module output that was not streamed live. It sets f.printedWrong if the streamed
// stdout is not what the receipt covers.
func (t commands) printRemainingOutput(ctx context.Context, cl *client.Client, f *follower, o outcome) error {
	read := reader(cl)
	f.out.w, f.err.w = t.Out, t.Err
	for _, x := range o.tasks {
		if !f.isLive(x.Shard) {
			f.stdout, f.stderr = newStreamPrinter(&f.out), newStreamPrinter(&f.err)
		}
		sameErr, err := f.stderr.finish(ctx, x.manifest.Stderr, read)
		sameOut := true
		if err == nil && !f.quiet {
			sameOut, err = f.stdout.finish(ctx, x.manifest.Stdout, read)
		}
		switch {
		case err != nil:
			return err
		case x.Receipt == nil: // The job's own error says why the task has no result.
		case !sameOut || !sameErr && !f.quiet && len(x.checks.Rejected) > 0:
			f.printedWrong = errPrintedWrong(o.info.Job, x)
		case !sameErr:
			f.endLine()
			t.State("output", "the stderr above differs from that of the result; see: meshctl job logs "+o.info.Job.JobID())
		}
	}
	return nil
}

func reader(cl *client.Client) func(context.Context, record.Blob, *tail) error {
	return func(ctx context.Context, b record.Blob, w *tail) error { return cl.Read(ctx, b, 0, w, nil) }
}

// conclude saves the outputs, prints the result and the bill, and returns the job's error, if any.
func (t commands) conclude(ctx context.Context, c *cli.Context, cl *client.Client, o outcome, w followOptions) error {
	dir := c.String("output-dir")
	var unsaved error
	if dir != "" && endsAtCheckpoint(o.info) {
		var discard func()
		discard, unsaved = t.exportCheckpoints(ctx, c, cl, o)
		defer discard()
	}
	if dir != "" {
		var err error
		dir, err = t.save(ctx, c, cl, o, dir, w.settings)
		if unsaved = cmp.Or(unsaved, err); unsaved != nil {
			dir = ""
		}
		if ctx.Err() != nil {
			return unsaved
		}
	}
	v, err := resultOf(ctx, cl, o)
	if err != nil {
		return err
	}
	v.Profile = t.fetchProfile(ctx, cl, o)
	if _, err := t.Encode(c, v); err != nil {
		return err
	}
	if c.String("output") == "name" {
		fmt.Fprintln(t.Out, v.Job)
	}
	if format := c.String("output"); v.Profile != nil && format != "json" && format != "yaml" {
		t.printProfile(v.Profile, o.inTeam)
	}
	t.printBill(cl.Mesh().Value, o, billOptions{
		exchange: exchangeTerms(ctx, cl), dir: dir, hasJobFile: w.settings != nil, wide: c.String("output") == "wide",
	})
	if err := cmp.Or(unsaved, o.exportFailure()); err != nil {
		return err
	}
	failure := term.WithCode(o.failure(), failureCode(ctx, cl, o))
	return errors.Join(failure, t.eraseDelivered(ctx, c, cl, o, dir))
}

type resultView struct {
	Job   string     `json:"job"`
	Ref   record.Ref `json:"ref"`
	State string     `json:"state"`
	// Stopped is true if `job stop` has ended the job.
	Stopped bool `json:"stopped,omitempty"`
	taskView
	Refunded record.Amount   `json:"refunded_ucr"`
	Tasks    []taskView      `json:"tasks,omitempty"` // result of each task; set only for jobs with several tasks
	Profile  *jobProfileView `json:"profile,omitempty"`
}

type taskView struct {
	Shard    *uint32        `json:"shard,omitempty"`
	Reason   string         `json:"reason,omitempty"`
	Error    string         `json:"error,omitempty"` // why the task failed
	ExitCode *uint32        `json:"exit_code"`
	Provider *record.NodeID `json:"provider"`
	Device   *record.Device `json:"device,omitempty"`
	Price    record.Amount  `json:"price_ucr"`
	Rate     record.Amount  `json:"rate_ucr_per_gpu_hour"`
	// BilledFor says whether "work" or "rent" set the price. For several tasks it can also be "work and rent".
	BilledFor string `json:"billed_for,omitempty"`
	// metered work, as nanoseconds of run time on the mesh's reference GPU
	Work      record.Work             `json:"work"`
	Fuel      *uint64                 `json:"fuel"`
	Simulated bool                    `json:"simulated"`
	Outputs   []outputView            `json:"outputs"`
	Metrics   []record.Metric         `json:"metrics,omitempty"`
	Stdout    *string                 `json:"stdout,omitempty"`
	Receipt   *ledgerview.ReceiptView `json:"receipt"`
	Entry     *uint64                 `json:"entry"`
	Unsaved   string                  `json:"unsaved,omitempty"` // why no checkpoint could be saved
	// Checkpoint is true if the outputs, metrics and stdout are those of the task's latest checkpoint.
	Checkpoint bool `json:"checkpoint,omitempty"`
	ledgerview.TaskChecks
}

type outputView struct {
	Name string     `json:"name"`
	Ref  record.Ref `json:"ref"`
	Size uint64     `json:"size"`
	// SavedAs is the output's path in the task's directory, if that differs from Name.
	SavedAs string `json:"saved_as,omitempty"`
}

func resultOf(ctx context.Context, cl *client.Client, o outcome) (resultView, error) {
	v := resultView{Job: o.info.Job.JobID(), Ref: o.info.Job, State: o.state(), Refunded: o.refund()}
	v.Stopped = o.info.Stopped()
	for _, x := range o.tasks {
		tv, err := x.view(ctx, cl)
		if err != nil {
			return v, err
		}
		if o.service != nil {
			total := o.serviceTotal()
			tv.Work = total.work
			if total.fuel > 0 && (x.Receipt == nil || tv.Fuel != nil) {
				tv.Fuel = &total.fuel
			}
			tv.BilledFor = o.serviceBasis()
		}
		v.Tasks = append(v.Tasks, tv)
	}
	v.taskView = summary(v.Tasks)
	if o.info.Terms.Shards == 1 {
		if len(v.Tasks) == 1 {
			v.taskView = v.Tasks[0]
			v.Shard = nil
		}
		v.Tasks = nil
	}
	v.Reason, v.Error = o.ending()
	// If the job failed but every finished task exited with zero, report the job's exit status instead.
	if err := o.failure(); err != nil && v.ExitCode != nil && *v.ExitCode == 0 {
		v.ExitCode = new(uint32(term.Status(err)))
	}
	return v, nil
}

// summary adds up the results of several tasks.
func summary(tasks []taskView) taskView {
	sum := taskView{Outputs: []outputView{}}
	for _, x := range tasks {
		sum.Price += x.Price
		sum.Work += x.Work
		if sum.BilledFor = cmp.Or(sum.BilledFor, x.BilledFor); x.BilledFor != "" && x.BilledFor != sum.BilledFor {
			sum.BilledFor = ledgerview.ForWork + " and " + ledgerview.ForRent
		}
		sum.Simulated = sum.Simulated || x.Simulated
		if x.ExitCode != nil && (sum.ExitCode == nil || *sum.ExitCode == 0) {
			sum.ExitCode = x.ExitCode
		}
		if x.Entry != nil && (sum.Entry == nil || *x.Entry > *sum.Entry) {
			sum.Entry = x.Entry
		}
	}
	return sum
}

func (x taskOutcome) view(ctx context.Context, cl *client.Client) (taskView, error) {
	v := taskView{Shard: &x.Shard, Price: x.Price, Rate: x.Rate, Outputs: []outputView{}, TaskChecks: x.checks}
	if x.Receipt != nil {
		x.describeReceipt(&v)
	} else if !x.exported {
		return v, nil
	}
	v.Metrics, v.Checkpoint = x.manifest.Metrics, x.exported
	for _, out := range x.manifest.Outputs {
		v.Outputs = append(v.Outputs, outputView{out.Name, out.Blob.Ref, out.Blob.Size, x.renamed[out.Name]})
	}
	if x.manifest.Stdout.Size <= maxShownStdout {
		var b bytes.Buffer
		if err := cl.Read(ctx, x.manifest.Stdout, 0, &b, nil); err != nil {
			return v, err
		}
		s := b.String()
		v.Stdout = &s
	}
	return v, nil
}

// describeReceipt fills in the fields of v that come from the task's receipt and manifest. A task that was stopped
// counts as a success, so its exit code is shown as 0.
func (x taskOutcome) describeReceipt(v *taskView) {
	r, by := x.Receipt.Value, x.Receipt.By()
	v.ExitCode, v.Provider, v.Device, v.Work, v.Simulated = new(r.ExitCode()), &by, &r.Device,
		r.Usage.Work, r.Device.Simulated
	if x.stopped {
		*v.ExitCode = 0
	}
	v.Receipt, v.Entry = ledgerview.ViewReceipt(*x.Receipt), &x.Entry
	v.Unsaved, v.Reason, v.Error = x.manifest.Unsaved, x.reason(), x.failureText()
	v.BilledFor = ledgerview.Basis(r.Usage)
	if r.Usage.Meter == record.Fuel {
		v.Fuel = &r.Usage.Fuel
	}
}

func (o outcome) spent() (sum record.Amount) {
	for _, x := range o.tasks {
		sum += x.Price
	}
	return max(sum, o.info.Spent)
}

// refund returns the credits that were reserved for the job but not spent, or zero if the job has not ended.
func (o outcome) refund() record.Amount {
	held := o.info.Terms.MaxTotal + o.info.Added
	if o.info.Ended == 0 || o.spent() > held {
		return 0
	}
	return held - o.spent()
}

func (x taskOutcome) failed() bool {
	return x.Receipt != nil && x.Receipt.Value.ExitCode() != 0 && !x.stopped
}

// stoppedReason is the one-word reason of a job or a task that `job stop` has ended.
const stoppedReason = "stopped"

// reason returns the one-word reason why a task with a receipt ended. A module that exits counts as finished,
// whatever its exit code.
func (x taskOutcome) reason() string {
	if x.stopped {
		return stoppedReason
	}
	if end := x.Receipt.Value.End; end != record.Exited {
		return end.String()
	}
	return record.Finished.String()
}

// failureText describes why the task failed, or returns "" if it did not.
func (x taskOutcome) failureText() string {
	switch {
	case !x.failed():
		return ""
	case x.Receipt.Value.End == record.Exited:
		return fmt.Sprintf("the module exited with code %d", x.Receipt.Value.Exit)
	case x.manifest.Error == "" || x.manifest.Error == x.reason():
		return x.reason()
	}
	return x.reason() + ": " + x.manifest.Error
}

// The ending method returns why a job ended, as a one-word reason and as full text. If any task failed, it reports
// the first failure. The ledger's own reason is not enough, because it says "finished" whenever every task has a
// receipt.
func (o outcome) ending() (reason, text string) {
	if o.info.Stopped() {
		return stoppedReason, ""
	}
	if o.info.Reason != 0 {
		reason = o.info.Reason.String()
	}
	for _, x := range o.tasks {
		if x.failed() && o.info.Reason == record.Finished {
			return x.reason(), fmt.Sprintf("task %d: %s", x.Shard, x.failureText())
		}
	}
	if err := cmp.Or(o.end.Err, o.info.Err); err != nil {
		text = err.Text
	}
	return reason, text
}

// endingOf returns why a job ended, as a one-word reason and as full text. It fetches the first failed task from the
// gateway if necessary. The text is less detailed if the gateway no longer has that task's results.
func endingOf(ctx context.Context, cl *client.Client, info wire.JobInfo) (reason, text string) {
	o := outcome{info: info}
	if info.Reason != record.Finished || info.Err == nil {
		return o.ending()
	}
	for task, err := range cl.Tasks(ctx, info.Job) {
		if x := (taskOutcome{TaskInfo: task}); err == nil && x.failed() {
			o.tasks = []taskOutcome{x}
			break
		}
	}
	for i, x := range o.tasks {
		if x.Receipt.Value.End != record.Exited {
			o.tasks[i].manifest, _ = cl.Manifest(ctx, x.Receipt.Value)
		}
	}
	return o.ending()
}
