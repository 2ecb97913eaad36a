package servecmd

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/cli/internal/term"
	"idlemesh/gpu/model/llm"
)

// localModel returns the catalogue's entry for a name, a path or an hf: name, and adds one for the last two if
// necessary. It reports false if the argument can only name a published model.
func (t Commands) localModel(c *cli.Context, source string) (e catalogue.Entry, found bool, err error) {
	cat, err := catalogueOf(c)
	if err != nil {
		return e, false, err
	}
	if e, err = cat.Get(source); err != catalogue.ErrNotFound {
		return e, true, err
	}
	if !catalogue.OnHub(source) {
		if _, err := os.Stat(source); err != nil {
			return e, false, nil
		}
		if source, err = filepath.Abs(source); err != nil {
			return e, false, err
		}
	}
	entries, _ := cat.List() // A damaged entry is of no use here, and keeps its name.
	name := ""
	if i := slices.IndexFunc(entries, func(e catalogue.Entry) bool { return e.Source == source }); i >= 0 {
		if _, err := entries[i].Inputs(c.Context); err == nil {
			return entries[i], true, nil
		}
		name = entries[i].Name // Its file has changed or is gone.
	}
	e, err = t.addForChat(c, cat, source, name)
	if refusal, ok := errors.AsType[*term.Refusal](err); ok {
		refusal.Text = strings.Replace(refusal.Text, "models add: ", "run: ", 1)
	}
	return e, true, cmp.Or(c.Context.Err(), err)
}

// addForChat adds a model with the defaults of `meshctl models add`. Without a name, it picks one that is free.
func (t Commands) addForChat(c *cli.Context, cat catalogue.Catalogue, source, name string) (catalogue.Entry, error) {
	limits := llm.BatchLimits{Texts: 16, Context: catalogue.BaseContext, Cache: catalogue.BaseContext}
	e, err := t.describe(c, cat, source, addOptions{limits: limits})
	if err == nil {
		err = t.chooseContext(c, cat, &e)
	}
	if err != nil {
		return e, err
	} else if e.Pipeline != nil {
		return e, term.Usage("meshctl models add, and meshctl serve", "run: %s is not a language model", source)
	}
	base := cmp.Or(e.Name, catalogue.NameOf(e.Files[0].Path), "model")
	base = base[:min(len(base), 90)]
	for i, candidate := 2, base; name == ""; i, candidate = i+1, fmt.Sprint(base, "-", i) {
		if _, err := cat.Get(candidate); err == catalogue.ErrNotFound {
			name = candidate
		}
	}
	e.Name, e.Source = name, source
	if err := cat.Put(e); err != nil {
		return e, err
	}
	t.State("added", e.Name)
	return e, nil
}
