package servecmd

import (
	"errors"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/cli/internal/term"
	"idlemesh/gpu/model/llm"
)

// engineFlags returns the flags of `meshctl models add` that set catalogue.EngineOptions.
func engineFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "kv-type", Value: "f32", Usage: "Store the KV cache as `TYPE`: f32, f16 or q8_0"},
		&cli.StringFlag{Name: "draft", Usage: "Speculate with the smaller `MODEL`, which is named like the main one"},
		&cli.BoolFlag{Name: "no-speculation", Usage: "Turn speculative decoding off; the text is the same either way"},
	}
}

// describeWithEngine is like describe, and also applies the engine flags. It checks them before any download.
func (t Commands) describeWithEngine(
	c *cli.Context, cat catalogue.Catalogue, source string, o addOptions,
) (e catalogue.Entry, err error) {
	options := catalogue.EngineOptions{NoSpeculation: c.Bool("no-speculation")}
	if err := options.KV.Set(c.String("kv-type")); err != nil {
		return e, term.Usage("", "models add: --kv-type: %v", err)
	} else if options.NoSpeculation && c.IsSet("draft") {
		return e, term.Usage("", "models add: --draft and --no-speculation exclude each other")
	}
	e, err = t.describe(c, cat, source, o)
	if err != nil || options == (catalogue.EngineOptions{}) && !c.IsSet("draft") {
		return e, err
	} else if e.Pipeline != nil {
		return e, term.Usage("", "models add: --kv-type, --draft and --no-speculation apply only to language models")
	}
	e.Engine = options
	if c.IsSet("draft") {
		err = t.addDraft(c, cat, &e, o)
	}
	if err == nil {
		err = e.Remeasure(c.Context)
	}
	switch {
	case errors.Is(err, llm.ErrKVType):
		return e, term.Usage("--kv-type f32", "models add: %v", err)
	case errors.Is(err, catalogue.ErrDraft):
		return e, term.Usage("name a smaller language model of the same family, in one file",
			"models add: --draft %s: %s", c.String("draft"), term.Clean(err.Error()))
	}
	return e, err
}

func (t Commands) addDraft(c *cli.Context, cat catalogue.Catalogue, e *catalogue.Entry, o addOptions) error {
	o.adapter = ""
	draft, err := t.describe(c, cat, c.String("draft"), o)
	if err != nil {
		return err
	} else if draft.Pipeline != nil || len(draft.Files) > 1 {
		return catalogue.ErrDraft
	}
	if !c.IsSet("context") && draft.Context >= shortContext {
		e.Context = min(e.Context, draft.Context)
	}
	scr := term.NewScreen(t.Terminal)
	defer scr.Close()
	if err := e.SetDraft(c.Context, draft.Files[0].Path, scr.Moved); err != nil {
		return err
	}
	e.Engine.Draft.Hub = draft.Files[0].Hub
	return nil
}
