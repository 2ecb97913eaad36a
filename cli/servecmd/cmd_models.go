package servecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/localnode"
	"idlemesh/cli/term"
	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/pipeline"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/serving/catalogue"
)

// ModelsCommand returns `meshctl models`.
func (t Commands) ModelsCommand() *cli.Command {
	return &cli.Command{Name: "models", Usage: "Manage the catalogue of models to serve",
		Subcommands: []*cli.Command{
			{Name: "ls", Usage: "List models with their speed, price and loaded replicas",
				Description: "meshctl models ls\nmeshctl models ls -o json", Action: term.NoOperands(t.listModels)},
			{Name: "show", Usage: "Show a model and its performance on each kind of device", ArgsUsage: "NAME",
				Description: "meshctl models show llama\nmeshctl models show llama -o json",
				Action:      term.WithOperands(1, 1, t.showModel)},
			t.addCommand(),
			{Name: "rm", Usage: "Remove a model from the catalogue; its file is kept", ArgsUsage: "NAME",
				Description: "meshctl models rm llama\nmeshctl models rm llama -o json", Action: term.WithOperands(1,
					1, t.removeModel)},
			t.askCommand(),
		}}
}

func catalogueOf(c *cli.Context) (catalogue.Catalogue, error) {
	home, key, err := localnode.HomeAndKey(c)
	return catalogue.Catalogue{Home: home, Key: key}, err
}

func notFoundError(c *cli.Context, name string, err error) error {
	if errors.Is(err, catalogue.ErrNotFound) {
		return &term.Refusal{
			Status: 5, Text: fmt.Sprintf("%s%q: %v", term.Prefix(term.CommandName(c)), name, err),
			Next: "meshctl models ls",
		}
	}
	return err
}

func (t Commands) removeModel(c *cli.Context, args []string) error {
	cat, err := catalogueOf(c)
	if err != nil {
		return err
	}
	e, err := cat.Remove(args[0])
	if err != nil {
		return notFoundError(c, args[0], err)
	}
	return term.Show(t.Terminal, c, viewOf(cat, e), []term.Column[modelView]{
		{Head: "removed", Cell: func(v modelView) string { return v.Name }},
		{Head: "file kept", Cell: modelView.paths}})
}

func (t Commands) listModels(c *cli.Context) error {
	cat, err := catalogueOf(c)
	if err != nil {
		return err
	}
	entries, listErr := cat.List()
	if len(entries) == 0 {
		t.Hint("models", "none yet · meshctl models add FILE.gguf")
	}
	columns := append(entryColumns()[:5], taskColumn())
	for _, f := range figureColumns()[:4] {
		columns = append(columns, term.Column[modelView]{Head: f.Head, Cell: func(v modelView) string {
			if len(v.Figures) == 0 {
				return ""
			}
			return f.Cell(v.Figures[0])
		}})
	}
	return errors.Join(term.List(t.Terminal, c, t.withStats(c, cat, entries...),
		append(columns, term.Column[modelView]{Head: "warm", Cell: modelView.warm})), listErr)
}

func (t Commands) showModel(c *cli.Context, args []string) error {
	cat, err := catalogueOf(c)
	if err != nil {
		return err
	}
	e, err := cat.Get(args[0])
	if err != nil {
		return notFoundError(c, args[0], err)
	}
	v := t.withStats(c, cat, e)[0]
	err = term.Show(t.Terminal, c, v,
		append(v.columns(), term.Column[modelView]{Head: "warm", Cell: modelView.warm}))
	if f := c.String("output"); err != nil || f != "table" && f != "wide" {
		return err
	}
	if len(v.Figures) == 0 {
		t.Hint("stats", "none yet; they are computed from the receipts of finished replicas")
		return nil
	}
	fmt.Fprintln(t.Out)
	return term.List(t.Terminal, c, v.Figures, figureColumns())
}

// withStats returns the entries with their performance figures and loaded replicas. If the mesh is unreachable, it
// warns and omits those.
func (t Commands) withStats(c *cli.Context, cat catalogue.Catalogue, entries ...catalogue.Entry) (views []modelView) {
	for _, e := range entries {
		views = append(views, viewOf(cat, e))
	}
	if len(views) == 0 || c.String("output") == "name" {
		return views
	}
	err := localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) (err error) {
		for i := 0; i < len(views) && err == nil; i++ {
			views[i].Stats, err = entries[i].Stats(ctx, cl)
		}
		return err
	})
	if err != nil {
		t.State("warning", "cannot show performance and replicas: "+err.Error())
	}
	return views
}

type modelView struct {
	catalogue.Entry
	catalogue.Stats
	SignedBy string `json:"signed_by"`
}

func viewOf(cat catalogue.Catalogue, e catalogue.Entry) modelView {
	return modelView{
		e, catalogue.Stats{Figures: []catalogue.DeviceStats{}, Warm: []catalogue.Placement{}}, cat.Key.ID().String(),
	}
}

func (v modelView) paths() string {
	if v.Pipeline != nil && len(v.Files) > 1 {
		first := v.Files[0]
		return fmt.Sprintf("%d files in %s", len(v.Files), filepath.Clean(first.Path[:len(first.Path)-len(first.Name)]))
	}
	var all []string
	for _, f := range v.Files {
		all = append(all, f.Path)
	}
	if v.Adapter != nil {
		all = append(all, v.Adapter.Path)
	}
	return strings.Join(all, ", ")
}

func (v modelView) warm() string {
	var all []string
	for _, p := range v.Warm {
		all = append(all, p.Node.Short()+" "+device(p.Device.Model, p.Device.Simulated))
	}
	return cmp.Or(strings.Join(all, ", "), "nowhere")
}

func (v modelView) template() string {
	switch {
	case v.Template == "":
		return "none: chats are completed as plain text"
	case v.HasTools():
		return "chat, with tools"
	}
	return "chat"
}

func device(model string, simulated bool) string {
	if simulated {
		return model + " (simulated)"
	}
	return model
}

func entryColumns() []term.Column[modelView] {
	return []term.Column[modelView]{
		{Head: "name", Cell: func(v modelView) string { return v.Name }},
		{Head: "family", Cell: func(v modelView) string { return v.Family }},
		{Head: "type", Cell: func(v modelView) string { return v.Quantisation }},
		{Head: "memory", Cell: func(v modelView) string { return humanize.Size(v.Memory) }},
		{Head: "licence", Cell: func(v modelView) string { return cmp.Or(v.Licence, "unknown") }},
		{Head: "context", Cell: func(v modelView) string {
			return fmt.Sprintf("%d tokens · batch size %d · KV cache of %d tokens", v.Context, v.Batch, v.Cache)
		}},
		{Head: "template", Cell: modelView.template},
		{Head: "file", Cell: modelView.paths},
		{Head: "sha256", Cell: func(v modelView) string { return v.Hash }},
		{Head: "signed", Cell: func(v modelView) string {
			return fmt.Sprintf("%s by %.12s", term.Stamp(v.Added), v.SignedBy)
		}},
	}
}

func taskColumn() term.Column[modelView] {
	return term.Column[modelView]{Head: "task", Cell: func(v modelView) string { return string(v.Task()) }}
}

// columns returns the rows that describe one model. Those about generation give way to others for a pipeline.
func (v modelView) columns() []term.Column[modelView] {
	all, spec := entryColumns(), v.Pipeline
	if spec == nil {
		return all
	}
	own := []term.Column[modelView]{taskColumn()}
	add := func(head, text string) {
		own = append(own, term.Column[modelView]{Head: head, Cell: func(modelView) string { return text }})
	}
	if spec.NoTexts != "" {
		add("takes no texts", term.Clean(spec.NoTexts))
	}
	if spec.MaxTokens > 0 {
		add("context", fmt.Sprintf("%d tokens", spec.MaxTokens))
	}
	if spec.Normalize {
		add("pooling", spec.Pooling+", normalised")
	} else if spec.Pooling != "" {
		add("pooling", spec.Pooling)
	}
	if len(spec.Outputs) > 0 {
		add("inputs", tensorList(spec.Inputs))
		add("outputs", tensorList(spec.Outputs))
	}
	return slices.Concat(all[:5], own, all[7:])
}

func tensorList(tensors []pipeline.TensorInfo) string {
	var all []string
	for _, t := range tensors {
		all = append(all, t.Name+" "+onnx.Info{Type: t.Type, Shape: t.Shape}.String())
	}
	return term.Clean(strings.Join(all, ", "))
}

func figureColumns() []term.Column[catalogue.DeviceStats] {
	return []term.Column[catalogue.DeviceStats]{
		{Head: "device", Cell: func(f catalogue.DeviceStats) string { return device(f.Device, f.Simulated) }},
		{Head: "tokens/s", Cell: func(f catalogue.DeviceStats) string { return fmt.Sprintf("%.1f", f.PerSecond) }},
		{Head: "cr/M tokens", Cell: func(f catalogue.DeviceStats) string { return fmt.Sprintf("%.4f", f.PerMillion) }},
		{Head: "measured", Cell: func(f catalogue.DeviceStats) string {
			return fmt.Sprintf("%.10s", term.Stamp(f.At))
		}},
		{Head: "tokens", Cell: func(f catalogue.DeviceStats) string { return fmt.Sprintf("%.0f", f.Tokens) }},
		{Head: "entry", Cell: func(f catalogue.DeviceStats) string { return fmt.Sprint(f.Entry) }},
	}
}
