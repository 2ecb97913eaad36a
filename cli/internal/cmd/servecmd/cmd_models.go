package servecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/report/pricing"
	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/cli/internal/term"
	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/pipeline"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
)

// ModelsCommand returns `meshctl models`.
func (t Commands) ModelsCommand() *cli.Command {
	return &cli.Command{Name: "models", Usage: "Manage the catalogue of models to serve",
		Subcommands: append([]*cli.Command{
			{Name: "ls", Usage: "List your models and the published ones, with their speed, price and warm nodes",
				Description: "meshctl models ls\nmeshctl models ls -o json", Action: term.NoOperands(t.listModels)},
			{Name: "show", Usage: "Show a model and its performance on each kind of device", ArgsUsage: "NAME",
				Description: "meshctl models show llama\nmeshctl models show llama -o json",
				Action:      term.WithOperands(1, 1, t.showModel)},
			t.addCommand(),
			t.removeCommand(),
			t.stopCommand("stop", "Have 'meshctl serve' unload a model and stop offering it", true),
			t.stopCommand("start", "Have 'meshctl serve' offer a stopped model again", false),
			t.askCommand(),
		}, t.publishingCommands()...)}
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

func (t Commands) listModels(c *cli.Context) error {
	cat, err := catalogueOf(c)
	if err != nil {
		return err
	}
	entries, listErr := cat.List()
	views := t.withStats(c, cat, true, entries...)
	if len(views) == 0 {
		t.Hint("models", "none yet · meshctl models add FILE.gguf")
	}
	return errors.Join(term.List(t.Terminal, c, views, listColumns(views)), listErr)
}

// listColumns returns the columns of `models ls`. It leaves the least important ones to -o wide until the table fits.
func listColumns(views []modelView) []term.Column[modelView] {
	columns := append(entryColumns()[:5], taskColumn())
	for _, f := range figureColumns()[:4] {
		wide := f.Wide || f.Head == "measured"
		columns = append(columns, term.Column[modelView]{Head: f.Head, Wide: wide, Cell: func(v modelView) string {
			if len(v.Figures) == 0 {
				return ""
			}
			return f.Cell(v.Figures[0])
		}, Money: f.Money})
	}
	columns = append(columns, term.Column[modelView]{Head: priceHead, Cell: modelView.price, Money: true},
		term.Column[modelView]{Head: "warm", Cell: modelView.warmBriefly})
	for _, head := range []string{"memory", "family", "type", "device", "task"} {
		if widthOf(columns, views) <= maxTableWidth {
			break
		}
		columns[slices.IndexFunc(columns, func(c term.Column[modelView]) bool { return c.Head == head })].Wide = true
	}
	return columns
}

const (
	maxTableWidth = 100
	priceHead     = "cr/M tokens"
)

// widthOf returns the longest line of a table without its wide columns.
func widthOf(columns []term.Column[modelView], views []modelView) (width int) {
	var table strings.Builder
	narrow := slices.DeleteFunc(slices.Clone(columns), func(c term.Column[modelView]) bool { return c.Wide })
	_ = term.Table(&table, narrow, views) // Writing to a Builder cannot fail.
	for line := range strings.SplitSeq(table.String(), "\n") {
		width = max(width, utf8.RuneCountInString(line))
	}
	return width
}

func (t Commands) showModel(c *cli.Context, args []string) error {
	cat, err := catalogueOf(c)
	if err != nil {
		return err
	}
	switch e, err := cat.Get(args[0]); {
	case err == nil:
		return t.showView(c, t.withStats(c, cat, false, e)[0])
	case err != catalogue.ErrNotFound || !hasJoined(cat):
		return notFoundError(c, args[0], err)
	}
	return localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) error {
		p, err := t.findPublished(ctx, c, cl, args[0])
		if err != nil {
			return err
		}
		v := publishedView(p)
		v.quote(ctx, cl)
		return t.showView(c, v)
	})
}

// hasJoined reports whether a home belongs to a mesh, in which others could have published models.
func hasJoined(cat catalogue.Catalogue) bool {
	_, joined, _ := localnode.JoinedMesh(cat.Home)
	return joined
}

func (t Commands) showView(c *cli.Context, v modelView) error {
	err := term.Show(t.Terminal, c, v,
		append(v.columns(), term.Column[modelView]{Head: priceHead, Cell: modelView.price, Money: true},
			term.Column[modelView]{Head: "warm", Cell: modelView.warm}))
	if f := c.String("output"); err != nil || f != "table" && f != "wide" {
		return err
	}
	if len(v.Figures) == 0 {
		if v.HasTokenRate() {
			t.Hint("stats", "none yet; they are computed from the receipts of finished replicas")
		}
		return nil
	}
	fmt.Fprintln(t.Out)
	return term.List(t.Terminal, c, v.Figures, figureColumns())
}

// withStats returns the entries with their performance figures and warm nodes, optionally followed by the published
// models that they do not use. If the mesh is unreachable, it warns and returns only the entries.
func (t Commands) withStats(
	c *cli.Context, cat catalogue.Catalogue, withPublished bool, entries ...catalogue.Entry,
) (views []modelView) {
	for _, e := range entries {
		views = append(views, viewOf(cat, e))
	}
	if len(views) == 0 && !hasJoined(cat) || c.String("output") == "name" {
		return views
	}
	err := localnode.Connect(c, t.Terminal, func(ctx context.Context, cl *client.Client) (err error) {
		for i := 0; i < len(views) && err == nil; i++ {
			views[i].Stats, err = cat.StatsOf(ctx, cl, &entries[i])
		}
		if err != nil {
			return err
		}
		published, err := catalogue.ListPublished(ctx, cl, t.warn)
		for _, p := range published {
			used := false
			for i, e := range entries {
				if isCopyOf(e, p) {
					views[i].addPublished(p.Stats)
					used = true
				}
			}
			if withPublished && !used {
				views = append(views, publishedView(p))
			}
		}
		for i := range views {
			views[i].quote(ctx, cl)
		}
		return err
	})
	if err != nil {
		t.State("warning", "cannot show performance, replicas and published models: "+err.Error())
	}
	return views
}

// isCopyOf reports whether an entry uses a publication. Anyone can publish the same files with other figures, so the
// digest is not enough.
func isCopyOf(e catalogue.Entry, p catalogue.Published) bool {
	own, listed := e.Origin, p.Entry.Origin
	return own != nil && own.Digest == listed.Digest && own.Publisher == listed.Publisher && own.Name == listed.Name
}

type modelView struct {
	catalogue.Entry
	catalogue.Stats
	SignedBy string `json:"signed_by"`
	// Listed is set for a published model that is not in this home's catalogue.
	Listed bool `json:"not_in_catalogue,omitempty"`
	// Now estimates the price of a million tokens on the running replica, or else on a new bronze one.
	Now float64 `json:"credits_per_million_tokens_now,omitempty"`
	// Stopped is set if `meshctl serve` leaves the model out.
	Stopped bool `json:"stopped,omitempty"`
}

func (v *modelView) quote(ctx context.Context, cl *client.Client) {
	if v.Listed {
		own, _ := v.Entry.Stats(ctx, cl) // Without a running replica's rate, the price is that of a new one.
		v.Rate = own.Rate
	}
	v.Now = pricing.PerMillionTokens(ctx, cl, client.Request{}, &v.Entry, v.Rate)
}

func (v modelView) price() string { return pricing.FormatPerMillion(v.Now) }

func publishedView(p catalogue.Published) modelView {
	v := modelView{p.Entry, p.Stats, p.Entry.Origin.Publisher.String(), true, 0, false}
	v.Name, v.Added = p.Entry.Origin.String(), p.At
	return v
}

// addPublished adds a publisher's figures after the account's own, and the nodes that only have the model's files.
func (v *modelView) addPublished(s catalogue.Stats) {
	v.Figures = append(v.Figures, s.Figures...)
	for _, p := range s.Warm {
		if !slices.ContainsFunc(v.Warm, func(known catalogue.Placement) bool { return known.Node == p.Node }) {
			v.Warm = append(v.Warm, p)
		}
	}
}

func viewOf(cat catalogue.Catalogue, e catalogue.Entry) modelView {
	return modelView{
		e, catalogue.Stats{Figures: []catalogue.DeviceStats{}, Warm: []catalogue.Placement{}}, cat.Key.ID().String(),
		false, 0, cat.Stopped(e.Name),
	}
}

func (v modelView) paths() string {
	if v.Origin != nil {
		return "on the mesh, as " + v.Origin.String()
	}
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
	if v.Engine.Draft != nil {
		all = append(all, v.Engine.Draft.Path)
	}
	return strings.Join(all, ", ")
}

func (v modelView) warm() string {
	var all []string
	for _, p := range v.Warm {
		text := p.Node.Short() + " " + device(p.Device.Model, p.Device.Simulated)
		if p.Cached == 1 {
			text += " (cached)"
		} else if p.Cached > 0 {
			text += fmt.Sprintf(" (%.0f %% cached)", 100*p.Cached)
		}
		all = append(all, text)
	}
	if v.Stopped {
		all = append(all, "stopped")
	}
	return cmp.Or(strings.Join(all, ", "), "nowhere")
}

// warmBriefly is like warm for a row of a table.
func (v modelView) warmBriefly() string {
	if len(v.Warm) > 1 {
		return fmt.Sprintf("%s +%d", v.Warm[0].Node.Short(), len(v.Warm)-1)
	} else if len(v.Warm) == 1 {
		return v.Warm[0].Node.Short()
	}
	return v.warm()
}

func (v modelView) context() string {
	text := fmt.Sprintf("%d tokens · batch size %d · KV cache of %d tokens", v.Context, v.Batch, v.Cache)
	if v.Engine.KV != "" {
		text += " in " + v.Engine.KV.String()
	}
	if v.Engine.NoSpeculation {
		text += " · no speculation"
	} else if v.Engine.Draft != nil {
		text += " · draft model"
	}
	return text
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
		{Head: "context", Cell: modelView.context},
		{Head: "template", Cell: modelView.template},
		{Head: "file", Cell: modelView.paths},
		{Head: "sha256", Cell: func(v modelView) string { return v.Hash }},
		{Head: "added", Cell: func(v modelView) string {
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
	if image := spec.Image; image != nil {
		guidance := fmt.Sprintf("%g by default", image.Guidance)
		if image.FixedGuidance {
			guidance = fmt.Sprintf("only %g", image.Guidance)
		}
		add("sizes", term.Clean(strings.Join(image.Sizes, ", ")))
		add("steps", fmt.Sprintf("%s; %d by default", image.StepsText(), image.DefaultSteps))
		add("guidance", guidance)
		add("safety checker", map[bool]string{true: "yes", false: "none"}[image.SafetyChecker])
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
		{Head: "paid/M with prompts", Wide: true, Money: true, Cell: func(f catalogue.DeviceStats) string {
			return pricing.FormatPerMillion(f.PerMillion)
		}},
		{Head: "measured", Cell: func(f catalogue.DeviceStats) string {
			return fmt.Sprintf("%.10s", term.Stamp(f.At))
		}},
		{Head: "tokens", Cell: func(f catalogue.DeviceStats) string { return fmt.Sprintf("%.0f", f.Tokens) }},
		{Head: "entry", Cell: func(f catalogue.DeviceStats) string {
			if f.Benchmark {
				return "publisher's benchmark"
			}
			return fmt.Sprint(f.Entry)
		}},
	}
}
