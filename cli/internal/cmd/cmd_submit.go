package cmd

import (
	"context"
	"fmt"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/jobspec"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/term"
	"idlemesh/mesh/client"
)

func (t commands) submitCommand() *cli.Command {
	flags := []cli.Flag{
		&cli.StringFlag{
			Name: "job",
			Usage: "Read options from the YAML `FILE` (- for stdin); " +
				"its keys are flag names, and command-line flags override them",
		},
		&cli.StringFlag{Name: "output-dir", Usage: "Save outputs, stdout, proof.tlog and job.yaml to `DIR`"},
		&cli.BoolFlag{Name: "detach", Usage: "Print the job ID and return without waiting"},
		&cli.BoolFlag{
			Name: "service",
			Usage: "Run the module as a service that answers 'meshctl call', " +
				"until the job is cancelled or times out; implies --detach",
		},
		&cli.BoolFlag{
			Name: "dry-run",
			Usage: "Show the job's nodes, prices and upload, and the work, duration and memory of an ONNX model, " +
				"without submitting it",
		},
	}
	for _, o := range jobspec.Known {
		switch {
		case o.Many:
			flags = append(flags, &cli.StringSliceFlag{Name: o.Name, Usage: o.Usage})
		case o.Alone:
			flags = append(flags, &cli.BoolFlag{Name: o.Name, Usage: o.Usage})
		default:
			flags = append(flags, &cli.StringFlag{Name: o.Name, Usage: o.Usage})
		}
	}
	return &cli.Command{
		Name: "submit", Usage: "Run a WebAssembly module on the mesh", ArgsUsage: "MODULE [-- ARG…]", Flags: flags,
		Description: "# MODULE is " + jobspec.ModuleForms() + ".\n" + `meshctl submit hello
meshctl submit module.wasm
meshctl submit ./mine --profile
meshctl submit model.onnx --input x=x.npy --output-dir out
meshctl submit https://example.org/hello.wasm#sha256=HASH
meshctl submit search --input corpus=./docs -- how are jobs paid
meshctl submit train.wasm --input data=d.bin --shards 8 --min-vram 14GiB --output-dir out
cat m.wasm | meshctl submit - --dry-run -o json
meshctl submit --job out/job.yaml --detach`,
		Action: func(c *cli.Context) error {
			s, err := t.resolveSubmission(c)
			if err != nil {
				return err
			}
			return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
				return t.submit(ctx, c, cl, s)
			})
		},
	}
}

// A submission is a job that has been parsed and validated but not yet sent.
type submission struct {
	*jobspec.Options
	settings []jobspec.Setting // settings that reproduce the job, for job.yaml
}

// submit takes a resolved job through the remaining stages: it plans the job, sends it and follows it. A dry run ends
// with a quote instead of sending, and --detach ends before following.
func (t commands) submit(ctx context.Context, c *cli.Context, cl *client.Client, s submission) error {
	if err := t.resolveNames(ctx, c, cl, s); err != nil {
		return err
	}
	if c.Bool("dry-run") {
		return t.quote(ctx, c, cl, s)
	}
	if err := t.plan(ctx, cl, s); err != nil {
		return err
	}
	if dir := c.String("output-dir"); dir != "" {
		if err := makeDir(dir); err != nil {
			return term.Usage("", "submit: --output-dir: %v", err)
		}
	}
	scr := term.NewScreen(t.Terminal)
	defer scr.Close()
	read := findReadResults(s.LocalSources(s.settings))
	admitted, err := t.send(ctx, cl, scr, s)
	if err != nil {
		return err
	}
	if err := read.store(c, admitted.Ref); err != nil {
		t.State("warning", "saving this job beside its inputs will move them aside: "+err.Error())
	}
	if c.Bool("detach") {
		return t.showAdmitted(c, admitted)
	}
	return t.followSubmitted(ctx, c, cl, scr, followOptions{job: admitted.Ref, settings: s.settings})
}

// followSubmitted tells the user what interrupting the command would do to the new job, and follows the job to its end.
func (t commands) followSubmitted(
	ctx context.Context, c *cli.Context, cl *client.Client, scr *term.Screen, o followOptions,
) error {
	onInterrupt := "Ctrl-C leaves it running · reattach"
	if localnode.HostsNode(c) {
		onInterrupt = "Ctrl-C suspends it · continue"
	}
	if localnode.IsSingleNode(c) {
		if err := localnode.MarkForeground(c, o.job); err != nil {
			t.State("warning", "if this job is interrupted, it will continue with the next one: "+err.Error())
		}
	}
	scr.Say("job", fmt.Sprintf("%s · %s with: meshctl job wait %[1]s", o.job.JobID(), onInterrupt))
	return t.follow(ctx, c, cl, scr, o)
}
