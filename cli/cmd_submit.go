package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"
	"golang.org/x/sync/errgroup"

	"idlemesh/cli/jobspec"
	"idlemesh/cli/localnode"
	"idlemesh/cli/marketcmd"
	"idlemesh/cli/term"
	"idlemesh/gpu/model/onnx/message"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/serving/catalogue"
	"idlemesh/mesh/wire"
)

func (t commands) submitCommand() *cli.Command {
	flags := []cli.Flag{
		&cli.StringFlag{
			Name: "job",
			Usage: "Read options from the YAML `FILE` (- for stdin); " +
				"its keys are flag names, and command-line flags override them",
		},
		&cli.StringFlag{Name: "output-dir", Usage: "Save outputs, stdout, proof.tlog and job.yaml to `DIR`"},
		&cli.BoolFlag{Name: "wait", Hidden: true}, // Waiting is the default.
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
			s, err := t.readSubmission(c)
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

func (t commands) readSubmission(c *cli.Context) (submission, error) {
	if c.Bool("service") {
		if err := c.Set("detach", "true"); err != nil {
			return submission{}, err
		}
	}
	if c.Bool("wait") && c.Bool("detach") {
		return submission{}, term.Usage("", "submit: --wait and --detach are mutually exclusive")
	}
	if c.Bool("detach") && c.String("output-dir") != "" {
		return submission{}, term.Usage("meshctl job wait JOB --output-dir DIR",
			"submit: --output-dir cannot be used with --detach or --service, which do not wait for the job")
	}
	flags, err := submitSettings(c)
	if err != nil {
		return submission{}, err
	}
	var file []jobspec.Setting
	if path := c.String("job"); path != "" {
		if file, err = jobspec.ReadJobFile(path, t.In); err != nil {
			return submission{}, err
		}
	}
	s := submission{settings: jobspec.Merge(file, flags)}
	if s.settings, err = expandModels(c, s.settings); err != nil {
		return s, err
	}
	if s.Options, err = jobspec.Read(s.settings); err != nil {
		return s, err
	}
	if c.String("job") == term.StdinName {
		if err := s.TakeStdin(); err != nil {
			return s, term.Usage("", "submit: --job: %v", err)
		}
	}
	s.Service = c.Bool("service")
	if s.Source.Text == "" {
		return s, term.Usage("meshctl submit --help", "submit: a module is required: %s", jobspec.ModuleForms())
	}
	if err := jobspec.LoadModule(c.Context, t.Terminal, s.Options); err != nil {
		return s, err
	}
	if client.IsDurable(s.Module) && !s.Service {
		return s, term.Usage("add --service", "submit: %s exports serve, so it runs only as a service", s.Name)
	}
	if err := s.Pipe(t.In); err != nil {
		return s, err
	}
	return s, s.CheckONNX(t.Terminal)
}

// expandModels creates no key, because a home without one has no models.
func expandModels(c *cli.Context, settings []jobspec.Setting) ([]jobspec.Setting, error) {
	home, err := localnode.Home(c)
	if err != nil {
		return nil, err
	}
	key, ok := localnode.ExistingKey(localnode.KeyFile(home))
	if !ok {
		return settings, nil
	}
	return jobspec.ExpandModels(c.Context, catalogue.Catalogue{Home: home, Key: key}, settings)
}

// submitSettings returns the job settings given on the command line. Arguments after `--` are passed to the Wasm
// module, after any --arg values.
func submitSettings(c *cli.Context) ([]jobspec.Setting, error) {
	args := c.Args().Slice()
	var rest []string
	if i := slices.Index(args, "--"); i >= 0 {
		args, rest = args[:i], args[i+1:]
	}
	if len(args) > 1 {
		return nil, term.Usage("meshctl submit "+args[0]+" -- "+strings.Join(args[1:], " "),
			"submit: unexpected argument %q: put the module's own arguments after --", args[1])
	}
	var out []jobspec.Setting
	if len(args) == 1 {
		out = append(out, jobspec.Setting{Option: "module", Text: args[0], Where: "submit"})
	}
	for _, o := range jobspec.Known {
		texts := c.StringSlice(o.Name)
		if !o.Many && c.IsSet(o.Name) {
			texts = []string{c.String(o.Name)}
			if o.Alone {
				texts = []string{strconv.FormatBool(c.Bool(o.Name))}
			}
		}
		for _, v := range texts {
			out = append(out, jobspec.Setting{Option: o.Name, Text: v, Where: "submit: --" + o.Name})
		}
	}
	for _, v := range rest {
		out = append(out, jobspec.Setting{Option: "arg", Text: v, Where: "submit"})
	}
	return jobspec.Rooted(out)
}

func (t commands) submit(ctx context.Context, c *cli.Context, cl *client.Client, s submission) error {
	if err := s.ResolveMembers(ctx, cl); err != nil {
		return err
	}
	s.WarnOfRegion(t.Terminal, cl.Mesh().Value)
	if localnode.IsSingleNode(c) {
		t.noteMissingLayers()
	}
	if err := s.ResolveNode(ctx, cl); err != nil {
		return err
	}
	if err := s.ResolveOutputs(ctx, cl); err != nil {
		return err
	}
	if err := s.Fit(ctx, cl); err != nil {
		if c.Bool("dry-run") && !term.ForPeople(c) && term.Status(err) == term.Codes[wire.NoMatch] {
			_ = t.dryRun(ctx, c, cl, s, client.Survey{}, err) // Its own error would say less.
		}
		return err
	}
	for _, warning := range s.Warnings {
		t.State("warning", term.Clean(warning))
	}
	survey, err := s.MeasureNear(ctx, t.Terminal, cl)
	if c.Bool("dry-run") && (err == nil || wire.Is(err, wire.NoMatch)) {
		return cmp.Or(err, t.dryRun(ctx, c, cl, s, survey, err))
	} else if err != nil {
		return err
	}
	if dir := c.String("output-dir"); dir != "" {
		if err := makeDir(dir); err != nil {
			return term.Usage("", "submit: --output-dir: %v", err)
		}
	}
	scr := term.NewScreen(t.Terminal)
	defer scr.Close()
	t.printHeader(ctx, cl, s)
	s.Progress = scr.Moved
	if t.Records {
		s.Progress = t.ProgressRecords()
	}
	s.HubFailed = func(err error) {
		scr.Close()
		t.Notice(message.HubFailed, "warning", term.Clean(err.Error()))
	}
	var unchecked string
	s.Unchecked = func(why string, isCertain bool) {
		if text := uncheckedWarning(why, isCertain); text != unchecked { // A submission may be repeated.
			unchecked = text
			scr.Close()
			t.State("warning", text)
		}
	}
	s.Preflight = len(s.Inputs) > 0 // A module alone is not worth another round trip.
	jobspec.Links(t.Terminal, s.Inputs)
	a, err := localnode.SubmitWaiting(ctx, cl, s.Request, func(reason error, wait time.Duration) {
		scr.Close()
		t.State("waiting", fmt.Sprintf("%s · trying again in %v",
			term.Clean(strings.TrimPrefix(reason.Error(), "submit: ")), wait))
	})
	if err != nil {
		return localnode.WithCreditHint(ctx, cl, err)
	}
	scr.Close() // Otherwise the last frame of the progress bars would overwrite the next output.
	s.NoteUnreadStdin(t.Terminal)
	if c.Bool("detach") {
		return term.Show(t.Terminal, c, admittedView{a.Job.JobID(), a.Job, a.Entry, unchecked}, []term.Column[admittedView]{
			{Head: "job", Cell: func(v admittedView) string { return v.Job }},
			{Head: "ref", Cell: func(v admittedView) string { return v.Ref.String() }, Wide: true},
			{Head: "entry", Cell: func(v admittedView) string { return fmt.Sprint(v.Entry) }, Wide: true},
		})
	}
	onInterrupt := "Ctrl-C leaves it running · reattach"
	if localnode.HostsNode(c) {
		onInterrupt = "Ctrl-C suspends it · continue"
	}
	if localnode.IsSingleNode(c) {
		if err := localnode.MarkForeground(c, a.Job); err != nil {
			t.State("warning", "if this job is interrupted, it will continue with the next one: "+err.Error())
		}
	}
	scr.Say("job", fmt.Sprintf("%s · %s with: meshctl job wait %[1]s", a.Job.JobID(), onInterrupt))
	return t.follow(ctx, c, cl, scr, followOptions{job: a.Job, settings: s.settings})
}

// dryRun prints a job's quote. The refusal is the error with which submit has already failed, or nil.
func (t commands) dryRun(
	ctx context.Context, c *cli.Context, cl *client.Client, s submission, survey client.Survey, refusal error,
) error {
	if t.Records {
		s.Progress = t.ProgressRecords()
	}
	plan := marketcmd.Plan{Survey: survey, DeviceMemory: s.DeviceMemory}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var metering errgroup.Group // It takes one core, while the forecast hashes the inputs and waits for the gateway.
	if s.Fixed {
		metering.Go(func() (err error) {
			plan.Work, err = measureWork(ctx, c, cl, s.Options)
			return err
		})
	}
	forecast, err := cl.Forecast(ctx, s.Request)
	if err != nil {
		cancel()
		err = fmt.Errorf("submit: %w", err)
	}
	if err := cmp.Or(err, metering.Wait()); err != nil {
		return err
	}
	forecast.Refusal = cmp.Or(refusal, forecast.Refusal)
	plan.Forecast = &forecast
	return t.market().DryRunPlan(ctx, c, cl, s.Request, plan)
}

type admittedView struct {
	Job   string     `json:"job"`
	Ref   record.Ref `json:"ref"`
	Entry uint64     `json:"entry"`
	// ChecksWarning says why the job's results are not checked, or may not be.
	ChecksWarning string `json:"checks_warning,omitempty"`
}

// printHeader shows the mesh, module and inputs of a job, on a terminal only.
func (t commands) printHeader(ctx context.Context, cl *client.Client, s submission) {
	if !t.Live() {
		return
	}
	line := fmt.Sprintf("%s (%s)", cl.Mesh().Value.Name, cl.Gateway().Short())
	nodes := 0
	for _, err := range cl.Nodes(ctx) {
		if err == nil {
			nodes++
		}
	}
	line += fmt.Sprintf(" · %d %s", nodes, humanize.Plural(nodes, "node"))
	if b, err := cl.Balance(ctx, cl.ID()); err == nil && !cl.IsTeam() {
		line += " · balance " + humanize.Credits(b.Free) + " cr"
	}
	t.Hint("mesh", line)
	t.Hint("module", fmt.Sprintf("%s %s · ok", s.Name, humanize.Size(uint64(len(s.Module)))))
	if s.Verify && !cl.IsTeam() {
		t.Hint("verify", "every task is recomputed, so the job costs twice the auction's price")
	}
	if len(s.Inputs) > 0 {
		var names []string
		for _, in := range s.Inputs {
			names = append(names, in.Name)
		}
		t.Hint("inputs", strings.Join(names, " · "))
	}
}
