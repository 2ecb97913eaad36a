package servecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/localnode"
	"idlemesh/cli/term"
	"idlemesh/gpu/model/llm"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/serving/catalogue"
)

// ModelsCommand returns `meshctl models`.
func (t Commands) ModelsCommand() *cli.Command {
	return &cli.Command{Name: "models", Usage: "Manage the catalogue of language models to serve",
		Subcommands: []*cli.Command{
			{Name: "ls", Usage: "List models with their speed, price and loaded replicas",
				Description: "meshctl models ls\nmeshctl models ls -o json", Action: term.NoOperands(t.listModels)},
			{Name: "show", Usage: "Show a model and its performance on each kind of device", ArgsUsage: "NAME",
				Description: "meshctl models show llama\nmeshctl models show llama -o json",
				Action:      term.WithOperands(1, 1, t.showModel)},
			{Name: "add", Usage: "Add a GGUF model, or replace one of the same name",
				ArgsUsage: "FILE|hf:OWNER/REPOSITORY[:QUANTISATION]",
				Description: "meshctl models add Llama-3.2-1B-Instruct-Q4_K_M.gguf --name llama\n" +
					"meshctl models add hf:Qwen/Qwen3-0.6B-GGUF:Q8_0",
				Flags: []cli.Flag{
					&cli.StringFlag{Name: "name", Usage: "`NAME` of the model (default: from the file name)"},
					&cli.StringFlag{
						Name:    "licence",
						Aliases: []string{"license"},
						Usage:   "`NAME` of the model's licence (default: from the file's metadata)",
					},
					&cli.IntFlag{
						Name:  "context",
						Value: 4096,
						Usage: "Limit the context to `N` tokens per request; the model's own maximum also applies",
					},
					&cli.IntFlag{
						Name:  "cache",
						Usage: "KV cache size of `N` tokens per replica (default: twice the context)",
					},
					&cli.IntFlag{Name: "batch", Value: 16, Usage: "Decode up to `N` requests at once per replica"},
					&cli.BoolFlag{Name: "public", Usage: "Store the model unencrypted, once for all tenants"},
				}, Action: term.WithOperands(1, 1, t.addModel)},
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

func (t Commands) addModel(c *cli.Context, args []string) error {
	limits := llm.BatchLimits{
		Texts: c.Int("batch"), Context: c.Int("context"), Cache: cmp.Or(c.Int("cache"), 2*c.Int("context")),
	}
	if limits.Texts < 1 || limits.Texts > 64 || limits.Context < 2 || limits.Cache < limits.Context ||
		limits.Cache > 1<<22 {
		return term.Usage("",
			"models add: --batch must be between 1 and 64, --context at least 2, and --cache between --context and %d",
			1<<22)
	}
	if err := catalogue.CheckName(c.String("name")); err != nil && c.IsSet("name") {
		return term.Usage("", "models add: --%v", err)
	}
	cat, err := catalogueOf(c)
	if err != nil {
		return err
	}
	e, err := t.describe(c.Context, cat, args[0], limits)
	if err != nil {
		return cmp.Or(c.Context.Err(), err)
	}
	e.Name, e.Licence = cmp.Or(c.String("name"), catalogue.NameOf(e.Files[0].Path)),
		cmp.Or(c.String("licence"), e.Licence)
	if err := catalogue.CheckName(e.Name); err != nil {
		return term.Usage("--name NAME", "models add: %v", err)
	}
	e.Public = c.Bool("public")
	if err := cat.Put(e); err != nil {
		return fmt.Errorf("models add: %w", err)
	}
	defer t.Hint("next", "meshctl serve")
	return term.Show(t.Terminal, c, viewOf(cat, e), entryColumns())
}

// describe builds the catalogue entry for a model file, downloading it first if source is an hf: reference.
func (t Commands) describe(
	ctx context.Context, cat catalogue.Catalogue, source string, limits llm.BatchLimits,
) (e catalogue.Entry, err error) {
	scr := term.NewScreen(t.Terminal)
	defer scr.Close()
	path, licence := source, ""
	if catalogue.OnHub(source) {
		hub := catalogue.Hub{
			URL: cmp.Or(os.Getenv("HF_ENDPOINT"), "https://huggingface.co"), Token: os.Getenv("HF_TOKEN"),
			Dir: cat.Downloads(), Progress: scr.Moved,
		}
		if path, licence, err = hub.Fetch(ctx, source); errors.Is(err, catalogue.ErrNotFound) {
			return e, &term.Refusal{Status: 5, Text: fmt.Sprintf("models add: %s: %v", source, err)}
		} else if err != nil {
			return e, &term.Refusal{Status: term.Status(err), Text: fmt.Sprintf("models add: %s: %v", source, err),
				Next: "run the command again to resume, or download the file another way and add that"}
		}
	}
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return e, term.Usage("pass a .gguf file, or hf:OWNER/REPOSITORY for Hugging Face",
			"models add: %s is not a file", path)
	}
	if e, err = catalogue.Describe(ctx, path, limits, scr.Moved); err != nil {
		return e, term.Usage("use a complete GGUF file of a family and type listed in docs/reference/models.md",
			"models add: %s: %v", path, err)
	}
	e.Licence = cmp.Or(e.Licence, licence)
	return e, nil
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
	columns := entryColumns()[:5]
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
		append(entryColumns(), term.Column[modelView]{Head: "warm", Cell: modelView.warm}))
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
	var all []string
	for _, f := range v.Files {
		all = append(all, f.Path)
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
