package cmd

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/fitting"
	"idlemesh/cli/internal/jobspec"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
	"idlemesh/mesh/wire/pool"
)

// Data is staged by a job that has it as an input and does nothing. Staged data therefore gets the replication, quotas,
// regions and retention of any job, and needs no state of its own. These labels describe such a job.
const (
	stagedLabel = "idlemesh.data"
	sizeLabel   = "idlemesh.data.size"
	publicLabel = "idlemesh.data.public"
)

// emptyModule exports a memory and a _start function that returns at once.
const emptyModule = "\x00asm\x01\x00\x00\x00\x01\x04\x01\x60\x00\x00\x03\x02\x01\x00\x05\x03\x01\x00\x01" +
	"\x07\x13\x02\x06_start\x00\x00\x06memory\x02\x00\x0a\x04\x01\x02\x00\x0b"

func (t commands) dataCommand() *cli.Command {
	common := func(more ...cli.Flag) []cli.Flag {
		return append([]cli.Flag{
			&cli.StringFlag{Name: "region", Usage: "Stage the data in `REGION`"},
			&cli.BoolFlag{Name: "public", Usage: "Store the data unencrypted, once for all tenants"},
			&cli.StringSliceFlag{
				Name:  "send",
				Usage: "Upload the ignored and hidden files that match `PATTERN`, and a credential that it names (repeatable)",
			},
			&cli.StringSliceFlag{Name: "skip", Usage: "Leave out the files that match `PATTERN` (repeatable)"},
			&cli.BoolFlag{Name: "hidden", Usage: "Short for --send '.*'"},
			&cli.StringFlag{Name: "links", Usage: "`ACTION` for a symbolic link that leaves the directory: follow or skip"},
			&cli.StringFlag{Name: "retention", Usage: "`TIME` for which the gateways keep the data (default: 168h)"},
		}, more...)
	}
	return &cli.Command{Name: "data", Usage: "Stage inputs on the mesh before a job needs them",
		Subcommands: []*cli.Command{
			{Name: "put", Usage: "Upload a file or directory to the gateways, free of charge", ArgsUsage: "PATH",
				Description: "meshctl data put corpus --region eu\n" +
					"meshctl data put llama.gguf --public --retention 30d",
				Flags: common(), Action: term.WithOperands(1, 1, t.dataPut)},
			{Name: "warm", Usage: "Upload a file or directory, and have providers download it", ArgsUsage: "PATH",
				Description: "meshctl data warm llama.gguf --public --region eu --nodes 4\n" +
					"meshctl data warm corpus --dry-run",
				Flags: common(
					&cli.UintFlag{Name: "nodes", Value: 1, Usage: "Warm the caches of `N` providers"},
					&cli.StringFlag{Name: "max-price", Usage: "Pay at most `CREDITS` per GPU-hour (default: 0.50)"},
					&cli.BoolFlag{Name: "dry-run", Usage: "Show the nodes and the maximum cost, without uploading"},
				), Action: term.WithOperands(1, 1, t.dataWarm)},
			{Name: "ls", Usage: "List staged data with its cost and expiry",
				Description: "meshctl data ls\nmeshctl data ls -o json", Action: term.NoOperands(t.dataList)},
			t.singleJobCommand("rm", "Delete staged data from the gateways; providers keep their cached copies",
				"meshctl data rm j-5wq2k7rn", t.dataRemove),
		}}
}

// stagingRequest returns the job that stages a path, or the file of a model in the catalogue.
func (t commands) stagingRequest(c *cli.Context, path string) (client.Request, error) {
	where := term.CommandName(c)
	settings := []jobspec.Setting{
		{Option: "input", Text: "data=" + path, Where: where},
		{Option: "public", Text: strconv.FormatBool(c.Bool("public")), Where: where},
		{Option: "hidden", Text: strconv.FormatBool(c.Bool("hidden")), Where: where},
	}
	for _, name := range []string{"links", "region", "retention", "max-price"} {
		if c.IsSet(name) {
			settings = append(settings,
				jobspec.Setting{Option: name, Text: c.String(name), Where: where + ": --" + name})
		}
	}
	if path == term.StdinName {
		return client.Request{}, term.Usage("", "%s: to stage stdin, name /dev/stdin", where)
	}
	for _, name := range []string{"send", "skip"} {
		for _, pattern := range c.StringSlice(name) {
			settings = append(settings, jobspec.Setting{Option: name, Text: pattern, Where: where + ": --" + name})
		}
	}
	settings, err := expandModels(c, settings)
	if err != nil {
		return client.Request{}, err
	}
	path = strings.TrimPrefix(settings[0].Text, "data=")
	if settings, err = jobspec.Rooted(settings); err != nil {
		return client.Request{}, err
	}
	o, err := jobspec.Read(settings)
	if err != nil {
		return client.Request{}, err
	}
	if err := o.Pipe(t.In); err != nil {
		return client.Request{}, err
	}
	r := o.Request
	if err := jobspec.ListDirectories(t.Terminal, r.Inputs); err != nil {
		return r, err
	}
	size, err := inputSize(r.Inputs[0])
	// A custom section with a random name makes the module unique, so that `data rm` can delete it.
	r.Module = []byte(emptyModule + "\x00\x11\x10" + rand.Text()[:16])
	r.Name, r.Expires, r.Limits.Wall = filepath.Base(path), 10*time.Minute, 60_000
	r.Labels = map[string]string{
		stagedLabel: "true", sizeLabel: fmt.Sprint(size), publicLabel: strconv.FormatBool(c.Bool("public")),
	}
	return r, err
}

func inputSize(in client.Input) (size int64, err error) {
	if in.Dir == nil {
		file, err := fitting.SectionOf(in.Open)
		if err != nil {
			return 0, err
		}
		return file.Size(), nil
	}
	listing, err := in.List()
	for _, f := range listing.Files {
		size += f.Info.Size()
	}
	return size, err
}

// stagingBudget returns the escrow of a staging job, which is the price of one minute of work per task.
func stagingBudget(r client.Request) record.Amount {
	return (cmp.Or(r.MaxPrice, record.Credit/2)/60 + 1) * record.Amount(max(r.Shards, 1))
}

func (t commands) dataPut(c *cli.Context, args []string) error {
	r, err := t.stagingRequest(c, args[0])
	if err != nil {
		return err
	}
	// The job never goes to the open market, and is cancelled as soon as the gateways have it.
	r.Overflow, r.MaxTotal = -1, stagingBudget(r)
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		job, err := t.stage(ctx, cl, r)
		if err != nil {
			return err
		}
		info, err := t.cancelThroughGateway(ctx, cl, job.String(), true)
		if err != nil {
			return err
		}
		return term.Show(t.Terminal, c, viewData(info), dataColumns())
	})
}

func (t commands) stage(ctx context.Context, cl *client.Client, r client.Request) (record.Ref, error) {
	(&jobspec.Options{Request: r}).WarnOfRegion(t.Terminal, cl.Mesh().Value)
	scr := term.NewScreen(t.Terminal)
	defer scr.Close()
	r.Progress = scr.Moved
	a, err := localnode.Submit(ctx, cl, r)
	return a.Job, err
}

func (t commands) dataWarm(c *cli.Context, args []string) error {
	nodes := c.Uint("nodes")
	if nodes < 1 || nodes > pool.MaxRanks {
		return term.Usage("", "data warm: --nodes must be between 1 and %d", pool.MaxRanks)
	}
	r, err := t.stagingRequest(c, args[0])
	if err != nil {
		return err
	}
	// A pool puts each task on a different node.
	r.Shards, r.Pool = uint32(nodes), nodes > 1
	r.MaxTotal = stagingBudget(r)
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		if c.Bool("dry-run") {
			return t.market().DryRun(ctx, c, cl, r)
		}
		if !cl.IsTeam() {
			t.State("cost", "at most "+humanize.Credits(r.MaxTotal)+" cr; storage and transfer are free")
		}
		job, err := t.stage(ctx, cl, r)
		if err != nil {
			return err
		}
		scr := term.NewScreen(t.Terminal)
		f := newFollower(t, scr, r.Shards)
		err = f.watch(ctx, cl, job)
		scr.Close()
		if err != nil {
			return err
		}
		o, err := gather(ctx, cl, job, f.end)
		if err != nil {
			return err
		}
		return cmp.Or(term.Show(t.Terminal, c, viewData(o.info), dataColumns()), o.failure())
	})
}

func (t commands) dataList(c *cli.Context) error {
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		rows := []dataView{}
		for info, err := range cl.Jobs(ctx, wire.JobsRequest{Labels: map[string]string{stagedLabel: "true"}}) {
			if err != nil {
				return err
			}
			if v := viewData(info); v.Until > record.At(time.Now()) {
				rows = append(rows, v)
			}
		}
		return term.List(t.Terminal, c, rows, dataColumns())
	})
}

func (t commands) dataRemove(ctx context.Context, c *cli.Context, cl *client.Client, info wire.JobInfo) error {
	// An erased job has neither a name nor labels, and may need another attempt.
	if info.Labels[stagedLabel] == "" && info.Name != "" {
		id := info.Job.JobID()
		return term.Usage("meshctl job erase "+id, "data rm: %s is a job, not staged data", id)
	}
	return t.jobErase(ctx, c, cl, info)
}

type dataView struct {
	ID       string        `json:"id"`
	Name     string        `json:"name"`
	Size     uint64        `json:"size"`
	Public   bool          `json:"public"`
	Region   string        `json:"region,omitempty"`
	Gateways int           `json:"gateways"`
	Warmed   uint32        `json:"warmed_nodes"` // providers that downloaded the data; each may have evicted it since
	Cost     record.Amount `json:"cost_ucr"`
	Until    record.Millis `json:"until_unix_ms"`
}

func viewData(i wire.JobInfo) dataView {
	size, _ := strconv.ParseUint(i.Labels[sizeLabel], 10, 64) // A label that was set by hand shows as zero.
	return dataView{
		ID: i.Job.JobID(), Name: i.Name, Size: size, Public: i.Labels[publicLabel] == "true",
		Region: i.Terms.Needs.Region, Gateways: len(i.Terms.Gateways()), Warmed: i.Done, Cost: i.Spent,
		Until: (i.Terms.Expires + record.Millis(i.Terms.Limits.Wall) + i.Terms.Retention).WholeHour(),
	}
}

func dataColumns() []term.Column[dataView] {
	return []term.Column[dataView]{
		{Head: "id", Cell: func(v dataView) string { return v.ID }},
		{Head: "name", Cell: func(v dataView) string { return v.Name }},
		{Head: "size", Cell: func(v dataView) string { return humanize.Size(v.Size) }},
		{Head: "public", Cell: func(v dataView) string { return term.YesNo(v.Public) }},
		{Head: "region", Cell: func(v dataView) string { return v.Region }},
		{Head: "gateways", Cell: func(v dataView) string { return fmt.Sprint(v.Gateways) }},
		{Head: "warmed", Cell: func(v dataView) string { return fmt.Sprint(v.Warmed) }},
		{Head: "cost", Cell: func(v dataView) string { return humanize.Credits(v.Cost) }, Money: true},
		{Head: "until", Cell: func(v dataView) string { return term.Stamp(v.Until).String() }},
	}
}
