package cmd

import (
	"slices"
	"strconv"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/jobspec"
	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/modelfit"
	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/cli/internal/term"
	"idlemesh/mesh/client"
)

// resolveSubmission reads a job's settings, loads its module and checks its inputs. It needs no mesh, so that a mistake
// is reported before any connection is made.
func (t commands) resolveSubmission(c *cli.Context) (submission, error) {
	if c.Bool("service") {
		if err := c.Set("detach", "true"); err != nil {
			return submission{}, err
		}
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
	if err := s.Load(c.Context, t.Terminal, new(modelfit.Fitter)); err != nil {
		return s, err
	}
	if client.IsDurable(s.Module) && !s.Service {
		return s, term.Usage("add --service", "submit: %s exports serve, so it runs only as a service", s.Name)
	}
	if err := s.Pipe(t.In); err != nil {
		return s, err
	}
	s.Supersede(s.settings, savedResults(c.String("output-dir")))
	if err := jobspec.ListDirectories(t.Terminal, s.Inputs); err != nil {
		return s, err
	}
	return s, s.Check(t.Terminal)
}

// expandModels replaces the names of catalogue models in a job's settings with what they stand for. It does not create
// the home's key, because a home without a key has no catalogue.
func expandModels(c *cli.Context, settings []jobspec.Setting) ([]jobspec.Setting, error) {
	home, err := localnode.Home(c)
	if err != nil {
		return nil, err
	}
	key, ok := localnode.ExistingKey(localnode.KeyFile(home))
	if !ok {
		return settings, nil
	}
	return jobspec.Expand(settings, modelfit.Finder(c.Context, catalogue.Catalogue{Home: home, Key: key}))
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
		return nil, term.Usage("meshctl submit "+term.ShellWord(args[0])+" -- "+term.ShellWords(args[1:]),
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
