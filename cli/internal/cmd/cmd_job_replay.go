package cmd

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"

	"github.com/urfave/cli/v2"
	"lukechampine.com/blake3"

	"idlemesh/cli/internal/jobspec"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/cli/internal/toolchain/bundled"
	"idlemesh/ledger/record"
	"idlemesh/mesh/auditor"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
	"idlemesh/sandbox/transcript"
)

// A replayView is the result of replaying one task.
type replayView struct {
	Job    string         `json:"job"`
	Shard  uint32         `json:"shard"`
	Node   record.NodeID  `json:"provider"`
	Entry  uint64         `json:"entry"`
	Root   record.Ref     `json:"root"`
	Ran    string         `json:"ran"`
	OK     bool           `json:"ok"`
	Checks []wire.Finding `json:"checks"`
}

func (t commands) jobReplay(ctx context.Context, c *cli.Context, cl *client.Client, info wire.JobInfo) error {
	id := info.Job.JobID()
	o, err := gather(ctx, cl, info.Job, wire.JobEvent{})
	if err != nil {
		return err
	}
	var views []replayView
	for _, x := range o.tasks {
		if x.Receipt == nil || c.IsSet("task") && uint64(x.Shard) != c.Uint64("task") {
			continue
		}
		v, err := t.replayTask(ctx, c, cl, info, x)
		if err != nil {
			return err
		}
		views = append(views, v)
	}
	if len(views) == 0 {
		return &term.Refusal{Status: 5, Text: id + " has no matching finished task", Next: "meshctl job get " + id}
	}
	if done, err := t.Encode(c, views); !done {
		err = t.printReplay(c, views)
		if err != nil {
			return err
		}
	} else if err != nil {
		return err
	}
	for _, v := range views {
		if !v.OK {
			bad := v.Checks[len(v.Checks)-1]
			return wire.Refuse(wire.Unverified, fmt.Sprintf("%s: task %d: %s: %s", id, v.Shard, bad.Check, bad.Detail))
		}
	}
	return nil
}

func (t commands) printReplay(c *cli.Context, views []replayView) error {
	type row struct {
		shard uint32
		wire.Finding
	}
	var rows []row
	for _, v := range views {
		for _, x := range v.Checks {
			rows = append(rows, row{v.Shard, x})
		}
	}
	return term.List(t.Terminal, c, rows, []term.Column[row]{
		{Head: "task", Cell: func(r row) string { return fmt.Sprint(r.shard) }},
		{Head: "check", Cell: func(r row) string { return r.Check }},
		{Head: "passed", Cell: func(r row) string {
			if r.OK {
				return "yes"
			}
			return "NO"
		}},
		{Head: "detail", Cell: func(r row) string { return r.Detail }},
	})
}

// replayTask checks one task and stops at the first failed check. An error means that the task could not be checked.
func (t commands) replayTask(
	ctx context.Context, c *cli.Context, cl *client.Client, info wire.JobInfo, x taskOutcome,
) (replayView, error) {
	r := x.Receipt.Value
	v := replayView{
		Job: info.Job.JobID(), Shard: x.Shard, Node: x.Receipt.By(), Entry: x.Entry, Root: r.Root, Ran: r.Ran,
	}
	if r.Root == (record.Ref{}) || x.manifest.Transcript.Size == 0 {
		return v, &term.Refusal{
			Status: 5, Text: fmt.Sprintf("%s: task %d has no transcript", v.Job, x.Shard),
			Next: "meshctl submit … --transcript",
		}
	}
	scr := term.NewScreen(t.Terminal)
	defer scr.Close()
	task := &auditor.Case{Job: info.Job, Terms: info.Terms, Receipt: *x.Receipt, Params: cl.Mesh().Value.Params}
	if err := fetchCase(ctx, c, cl, scr, task, x.manifest.Transcript); err != nil {
		return v, err
	}
	if name := task.MissingSecret(); name != "" {
		return v, wire.Refuse(wire.Invalid,
			fmt.Sprintf("the task used the secret %q, which transcripts do not record; supply it with --secret %s=FILE",
				name, name))
	}
	inputs := &inputFiles{ctx: ctx, cl: cl}
	if c.Bool("compute") {
		defer inputs.close()
		task.Input = inputs.open
	}
	scr.At("replay", 0, 0, "replaying "+v.Job+" from its transcript")
	v.Checks = []wire.Finding{
		{Check: "receipt", OK: true, Detail: fmt.Sprintf("signed by %s, ledger entry %d", v.Node.Short(), x.Entry)},
	}
	err := withPool(ctx, c.Bool("compute"), "", func(ctx context.Context, pool *sandbox.Pool) (err error) {
		var found []wire.Finding
		v.OK, found, err = task.Replay(ctx, pool)
		v.Checks = append(v.Checks, found...)
		return cmp.Or(inputs.err, err)
	})
	if err != nil || ctx.Err() != nil {
		return v, errors.Join(err, context.Cause(ctx))
	}
	// A receipt does not say whether its GPU was exact, so a difference is no evidence against the provider.
	last := v.Checks[len(v.Checks)-1]
	if task.Input != nil && task.GPUModel() != "" && !last.OK && last.Check == "replay" {
		return v, wire.Refuse(wire.Invalid, fmt.Sprintf(
			"%s: task %d: %s; %s may round differently unless it and its kernels are exact, so replay it without --compute",
			v.Job, v.Shard, last.Detail, task.GPUModel()))
	}
	if v.OK {
		said, ok, err := compareOutputs(ctx, cl, x.manifest, task.OutputHashes())
		if err != nil {
			return v, err
		}
		v.OK, v.Checks = ok, append(v.Checks, wire.Finding{Check: "outputs", OK: ok, Detail: said})
	}
	return v, nil
}

// fetchCase downloads the job description, Wasm module and recorded transcript that are needed to replay a task.
func fetchCase(
	ctx context.Context, c *cli.Context, cl *client.Client, scr *term.Screen, task *auditor.Case, recorded record.Blob,
) (err error) {
	if task.Body, err = cl.Body(ctx, task.Terms); err != nil {
		return err
	}
	read := func(what string, b record.Blob) ([]byte, error) {
		var buf bytes.Buffer
		err := cl.Read(ctx, b, 0, &buf, func(n int64) { scr.At(what, uint64(n), b.Size, "") })
		return buf.Bytes(), err
	}
	if recorded.Size > transcript.Max {
		return wire.Refuse(wire.Unverified,
			fmt.Sprintf("the transcript is %d bytes; at most %d are allowed", recorded.Size, transcript.Max))
	}
	if task.Tape, err = read("transcript", recorded); err != nil {
		return err
	}
	for _, text := range c.StringSlice("secret") {
		if err := jobspec.AddSecret(&task.Secrets, "", text); err != nil {
			return term.Usage("", "job replay: --secret: %v", err)
		}
	}
	if file := c.String("module"); file != "" {
		if task.Module, err = os.ReadFile(file); err != nil {
			return term.Usage("", "job replay: --module: %v", term.PlainError(err))
		}
		return nil
	}
	task.Module, err = read("module", task.Body.Module)
	var gone *wire.Error
	if errors.As(err, &gone) && gone.Code == wire.NotFound {
		return &term.Refusal{
			Status: 5, Text: "the gateway no longer has the module",
			Next: "meshctl job replay " + task.Job.JobID() + " --module FILE",
		}
	}
	return err
}

// compareOutputs compares the hashes of a replay's outputs with the outputs that the provider returned.
func compareOutputs(
	ctx context.Context, cl *client.Client, m record.Manifest, sums map[string][32]byte,
) (detail string, ok bool, err error) {
	outs := slices.Clone(m.Outputs)
	for i := range outs {
		outs[i].Name = "out/" + outs[i].Name
	}
	for name, b := range map[string]record.Blob{"stdout": m.Stdout, "stderr": m.Stderr, "log": m.Log} {
		if b.Size > 0 {
			outs = append(outs, record.Output{Name: name, Blob: b})
		}
	}
	for _, o := range outs {
		h := blake3.New(32, nil)
		if err := cl.Preview(ctx, o.Blob, 0, h, nil); err != nil {
			return "", false, err
		}
		if sum, found := sums[o.Name]; sum != [32]byte(h.Sum(nil)) && (found || o.Blob.Size > 0) {
			return fmt.Sprintf("%s differs from what the provider returned", o.Name), false, nil
		}
	}
	if len(sums) != len(outs) {
		return fmt.Sprintf("the replay produced %d outputs, but the provider returned %d",
			len(sums), len(outs)), false, nil
	}
	return fmt.Sprintf("%d identical", len(outs)), true, nil
}

// inputFiles downloads a job's inputs to a temporary directory for a replay with --compute.
type inputFiles struct {
	ctx context.Context
	cl  *client.Client
	dir string // temporary directory for the downloaded inputs, created on first use
	all []*os.File
	err error // last download error
}

func (in *inputFiles) open(b record.Blob) (io.ReaderAt, error) {
	f, err := in.fetch(b)
	if err != nil {
		in.err = fmt.Errorf("download job input: %w", term.PlainError(err))
		return nil, in.err
	}
	return f, nil
}

func (in *inputFiles) fetch(b record.Blob) (f *os.File, err error) {
	if in.dir == "" {
		in.dir, err = os.MkdirTemp("", "idlemesh-inputs-")
	}
	if err == nil {
		f, err = os.CreateTemp(in.dir, "")
	}
	if err != nil {
		return nil, err
	}
	in.all = append(in.all, f)
	return f, in.cl.Read(in.ctx, b, 0, f, nil)
}

func (in *inputFiles) close() {
	for _, f := range in.all {
		f.Close()
	}
	if in.dir != "" {
		os.RemoveAll(in.dir)
	}
}

// withPool starts a worker pool and passes it to the callback. If the boolean argument is true, the workers recompute
// kernels on the CPU. Otherwise they have no real device. The directory for compiled modules may be empty.
func withPool(ctx context.Context, compute bool, cache string, do func(context.Context, *sandbox.Pool) error) error {
	ctx, cancel := context.WithCancel(ctx)
	cfg := sandbox.Config{Log: slog.New(slog.DiscardHandler), Device: auditor.Device, Dir: cache, Cache: 128 << 20}
	cfg.Memory = 4<<30 + sandbox.WorkerOverhead // No provider grants a task more.
	if cache != "" {
		cfg.Release = bundled.Release(cache, false)
	}
	if compute {
		cfg.Device, cfg.CPUMemory = "cpu", localnode.OwnMemory()
	}
	pool := sandbox.NewPool(cfg)
	done := make(chan error, 1)
	go func() { done <- pool.Run(ctx) }()
	err := do(ctx, pool)
	cancel()
	return cmp.Or(err, <-done)
}
