package servecmd

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/modelfit"
	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/cli/internal/term"
	"idlemesh/gpu/model/chattemplate"
	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/lora"
	"idlemesh/mesh/wire"
)

func (t Commands) addCommand() *cli.Command {
	return &cli.Command{
		Name: "add", Usage: "Add a GGUF, ONNX, Hugging Face or exported PyTorch model, or replace one of the same name",
		ArgsUsage: "FILE|DIRECTORY|NAME|hf:OWNER/REPOSITORY[:QUANTISATION|/FILE]",
		Description: "meshctl models add Llama-3.2-1B-Instruct-Q4_K_M.gguf --name llama\n" +
			"meshctl models add hf:Qwen/Qwen3-0.6B-GGUF:Q8_0\n" +
			"meshctl models add hf:HuggingFaceTB/SmolLM2-135M-Instruct --quantize q8_0\n" +
			"meshctl models add hf:sentence-transformers/all-MiniLM-L6-v2\n" +
			"meshctl models add resnet/model.onnx --memory 1GiB",
		Flags: append([]cli.Flag{
			&cli.StringFlag{Name: "name", Usage: "`NAME` of the model (default: from the file name)"},
			&cli.StringFlag{
				Name: "licence", Aliases: []string{"license"},
				Usage: "`NAME` of the model's licence (default: from the file's metadata)",
			},
			&cli.StringFlag{
				Name: "quantize", Aliases: []string{"quantise"},
				Usage: "Convert the weights to `TYPE`: q8_0, q4_k_m or f16 (default: keep their type)",
			},
			&cli.StringFlag{Name: "adapter", Usage: "Apply the LoRA adapter at `PATH`, as written by finetune or peft"},
			&cli.IntFlag{
				Name: "context", Value: catalogue.BaseContext,
				Usage:       "Limit the context to `N` tokens per request; the model's own maximum also applies",
				DefaultText: "8192 to 65536 for a language model, as memory allows, otherwise 4096",
			},
			&cli.IntFlag{
				Name: "cache", Usage: "KV cache size of `N` tokens per replica",
				DefaultText: "twice the context up to 8192, and at least the context",
			},
			&cli.IntFlag{
				Name: "batch", Value: 16,
				Usage:       "Give each replica up to `N` requests at once; only language models take more than 8",
				DefaultText: "16 for language models, 1 for image models, otherwise 4",
			},
			&cli.StringFlag{
				Name:  "pooling",
				Usage: "Pool an encoder's hidden states by `MODE`, such as mean or cls (default: the model's own)",
			},
			&cli.StringFlag{
				Name:  "memory",
				Usage: "Reserve `SIZE` of device memory for an ONNX model, encoder or Whisper (default: an estimate)",
			},
			&cli.BoolFlag{Name: "public", Usage: "Store the model unencrypted, once for all tenants"},
		}, engineFlags()...),
		Action: term.WithOperands(1, 1, t.addModel),
	}
}

// addOptions holds the flags of `meshctl models add` that determine how a model is loaded.
type addOptions struct {
	limits  llm.BatchLimits
	mix     gguf.Mix
	adapter string
	pooling string
	memory  uint64
}

// readAddOptions checks every flag, so that a mistake is reported before a long download.
func readAddOptions(c *cli.Context) (o addOptions, err error) {
	l := llm.BatchLimits{Texts: c.Int("batch"), Context: c.Int("context")}
	l.Cache = cmp.Or(c.Int("cache"), catalogue.DefaultCache(l.Context))
	if !c.IsSet("context") && l.Cache >= shortContext {
		l.Context = min(l.Context, l.Cache)
	}
	if l.Texts < 1 || l.Texts > 64 || l.Context < 2 || l.Cache < l.Context || l.Cache > catalogue.MaxContext {
		return o, term.Usage("",
			"models add: --batch must be between 1 and 64, --context at least 2, and --cache between --context and %d",
			catalogue.MaxContext)
	}
	if err := catalogue.CheckName(c.String("name")); err != nil && c.IsSet("name") {
		return o, term.Usage("", "models add: --%v", err)
	}
	o.limits, o.adapter = l, c.String("adapter")
	if o.mix, err = gguf.ParseMix(c.String("quantize")); err != nil {
		return o, term.Usage("", "models add: %v", err)
	}
	info, err := os.Stat(o.adapter)
	if c.IsSet("adapter") && (err != nil || !info.Mode().IsRegular() && !info.IsDir()) {
		return o, term.Usage(adapterHint, "models add: --adapter %s is not a file or a directory", o.adapter)
	}
	return o, o.readPipelineFlags(c)
}

const (
	adapterHint = "pass the adapter.safetensors that finetune wrote for this model, or the directory that peft saved"
	formatHint  = "use a complete model of a family and type listed in docs/reference/models.md, " +
		"or an encoder, Whisper or an ONNX export as in docs/reference/inference.md"
)

func (t Commands) addModel(c *cli.Context, args []string) error {
	cat, err := catalogueOf(c)
	if err != nil {
		return err
	}
	if err := inheritFlags(c, cat, args[0]); err != nil {
		return err
	}
	o, err := readAddOptions(c)
	if err != nil {
		return err
	}
	e, err := t.describeWithEngine(c, cat, args[0], o)
	if err == nil {
		err = t.chooseContext(c, cat, &e)
	}
	if err != nil {
		return cmp.Or(c.Context.Err(), err)
	}
	e.Name, e.Licence = cmp.Or(c.String("name"), e.Name, catalogue.NameOf(e.Files[0].Path)),
		cmp.Or(c.String("licence"), e.Licence)
	if err := catalogue.CheckName(e.Name); err != nil {
		return term.Usage("--name NAME", "models add: %v", err)
	}
	e.Public = c.Bool("public")
	if err := cat.Put(e); err != nil {
		return fmt.Errorf("models add: %w", err)
	}
	if err := chattemplate.Probe(e.Template, e.ToolTemplate).Err; err != nil {
		t.State("warning", term.Clean(fmt.Sprintf("%v; the model can complete texts, but every chat will fail", err)))
	}
	defer t.Hint("next", "meshctl serve")
	v := viewOf(cat, e)
	columns := v.columns()
	if term.ForPeople(c) {
		rent := rentOf(c, cat, e)
		memory := slices.IndexFunc(columns, func(c term.Column[modelView]) bool { return c.Head == "memory" })
		columns = slices.Insert(columns, memory+1,
			term.Column[modelView]{Head: "rent", Cell: func(modelView) string { return rent }, Money: true})
	}
	return term.Show(t.Terminal, c, v, columns)
}

// describe builds the catalogue entry for a model, after downloading and converting it as needed.
func (t Commands) describe(
	c *cli.Context, cat catalogue.Catalogue, source string, o addOptions,
) (e catalogue.Entry, err error) {
	scr := term.NewScreen(t.Terminal)
	defer scr.Close()
	known, isKnown, err := modelfit.ModelToAdd(c.Context, cat, source)
	if err != nil {
		return e, err
	}
	path, licence := cmp.Or(known.Path(), source), ""
	if known.Adapter != nil {
		o.adapter = cmp.Or(o.adapter, known.Adapter.Path)
	}
	onHub := map[string]wire.HubFile{} // by SHA-256, which a converted file does not keep
	for _, f := range known.Files {
		onHub[f.Hash] = f.Hub
	}
	if !isKnown && catalogue.OnHub(source) {
		token, unreadable := hubToken()
		if unreadable != nil {
			t.State("warning", fmt.Sprintf("continuing without the saved login: %v", unreadable))
		}
		hub := catalogue.Hub{
			URL: localnode.HubURL(), Token: token,
			Dir: cat.Downloads(), Progress: scr.Moved, Mix: o.mix,
			Found: func(f wire.HubFile) { onHub[f.SHA256] = f },
			Anonymous: func() {
				scr.Say("warning", "the hub rejects your token, which may have expired; renew it with hf auth login")
			},
			Retrying: func(cause error, wait time.Duration) {
				scr.Say("warning", fmt.Sprintf("%v; retrying in %v", cause, wait.Round(time.Second)))
			},
		}
		if path, licence, err = hub.Fetch(c.Context, source); err != nil {
			return e, fetchError(source, err)
		}
	}
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() && !info.IsDir() {
		return e, term.Usage(
			"pass a .gguf or .onnx file, a directory with config.json, or hf:OWNER/REPOSITORY for Hugging Face",
			"models add: %s is not a file", path)
	}
	switch root, graph, isPipeline, failed := catalogue.LocatePipeline(path); {
	case errors.Is(failed, catalogue.ErrNotFound), errors.Is(failed, catalogue.ErrNotExported):
		err = fetchError(source, failed)
	case failed != nil:
		err = term.Usage(formatHint, "models add: %s: %v", source, failed)
	case isPipeline:
		e, err = o.describePipeline(c, source, root, graph, scr.Moved)
	default:
		e, err = t.describeLanguageModel(c, cat, source, path, o, scr.Moved)
	}
	for i, f := range e.Files {
		e.Files[i].Hub = onHub[f.Hash]
	}
	e.Name, e.Licence = cmp.Or(known.Name, e.Name), cmp.Or(known.Licence, e.Licence, licence)
	if cmp.Or(c.String("name"), e.Name) == known.Name && !c.IsSet("adapter") {
		e.Source = known.Source // The command run finds a model by it.
	}
	return e, err
}

// describeLanguageModel returns the catalogue entry for the language model at path. It first converts the model and its
// adapter if they need it, which writes new files.
func (t Commands) describeLanguageModel(
	c *cli.Context, cat catalogue.Catalogue, source, path string, o addOptions, progress catalogue.Progress,
) (e catalogue.Entry, err error) {
	if o.pooling != "" || o.memory != 0 {
		return e, term.Usage("", "models add: --pooling and --memory do not apply to a language model")
	}
	path, err = cat.Convert(c.Context, path, o.mix, progress)
	if err != nil && !errors.Is(err, gguf.ErrFormat) && !errors.Is(err, fs.ErrNotExist) {
		return e, fmt.Errorf("models add: %s: %w", source, err)
	}
	adapter := o.adapter
	if err == nil && adapter != "" {
		adapter, err = cat.ConvertAdapter(adapter, path)
	}
	if err == nil {
		e, err = catalogue.DescribeAdapted(c.Context, path, adapter, o.limits, progress)
	}
	if errors.Is(err, lora.ErrFormat) {
		return e, term.Usage(adapterHint, "models add: %s: %v", o.adapter, err)
	} else if err != nil {
		return e, term.Usage(formatHint, "models add: %s: %v", source, err)
	}
	return e, nil
}

func fetchError(source string, err error) error {
	text := fmt.Sprintf("models add: %s: %v", source, err)
	switch {
	case errors.Is(err, catalogue.ErrNotFound):
		return &term.Refusal{Status: 5, Text: text}
	case errors.Is(err, catalogue.ErrNotExported):
		return term.Usage(exportCommand(source), "%s", text)
	case errors.Is(err, gguf.ErrFormat):
		return term.Usage(formatHint, "%s", text)
	}
	return &term.Refusal{
		Status: term.Status(err), Text: text,
		Next: "run the command again to resume, or download the model another way and add that",
	}
}
