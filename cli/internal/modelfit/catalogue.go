package modelfit

import (
	"context"
	"os"
	"path/filepath"
	"strings"

	"idlemesh/cli/internal/fitting"
	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/cli/internal/term"
)

// CatalogueModel returns the model that a text names, if its files are on this machine and unchanged. A file of that
// name in dir takes precedence.
func CatalogueModel(
	ctx context.Context, cat catalogue.Catalogue, dir, text string,
) (e catalogue.Entry, found bool, err error) {
	if _, err := os.Lstat(fitting.ResolvePath(dir, text)); err == nil {
		return e, false, nil
	}
	return localModel(ctx, cat, text)
}

// ModelToAdd returns the catalogue's model that a text names, if its files are on this machine and unchanged. A file of
// that name in the working directory takes precedence, but a directory with only an adapter does not, because a tuned
// model is often named after its adapter's directory.
func ModelToAdd(ctx context.Context, cat catalogue.Catalogue, text string) (e catalogue.Entry, found bool, err error) {
	if fitting.IsDir(text) && fitting.HasAny(text, "adapter*.safetensors") && !fitting.HasAny(text, "config.json") {
		return localModel(ctx, cat, text)
	}
	return CatalogueModel(ctx, cat, "", text)
}

// localModel returns the catalogue's model that a text names, even if a file has the same name. It returns an error if
// the model's files are not on this machine or have changed.
func localModel(ctx context.Context, cat catalogue.Catalogue, text string) (e catalogue.Entry, found bool, err error) {
	if catalogue.OnHub(text) {
		return e, false, nil
	}
	switch e, err = cat.Get(text); {
	case err == catalogue.ErrNotFound:
		return e, false, nil
	case err != nil:
		return e, false, err
	case e.Path() == "":
		return e, false, term.Usage("meshctl run, batch or serve, which need no file",
			"%s is a published model, whose file is not on this machine", text)
	}
	_, err = e.Inputs(ctx)
	return e, err == nil, err
}

// Finder returns a function that resolves the names of a catalogue's models to their files. For the input "model", it
// also returns the model's adapter.
func Finder(ctx context.Context, cat catalogue.Catalogue) fitting.FindFunc {
	return func(n fitting.Name) (string, map[string]string, error) {
		e, found, err := CatalogueModel(ctx, cat, n.Dir, n.Text)
		// A model is often named after the directory that it was added from, or that holds its adapter.
		if n.Input == "model" && needsModelFile(n.Module) && fitting.IsDir(fitting.ResolvePath(n.Dir, n.Text)) {
			e, found, err = localModel(ctx, cat, n.Text)
		}
		switch {
		case err != nil || !found:
			return "", nil, err
		case n.Input == "" && !isONNX(e.Path()):
			return "", nil, term.Usage("meshctl run, batch or serve", "submit: %s is not an ONNX model", n.Text)
		case n.Input == "model" && e.Adapter != nil:
			return e.Path(), map[string]string{"adapter": e.Adapter.Path}, nil
		}
		return e.Path(), nil, nil
	}
}

// needsModelFile reports whether a module is one that cannot read a directory as its input "model".
func needsModelFile(module string) bool {
	name := strings.TrimSuffix(filepath.Base(module), ".wasm")
	return name == "generate" || name == "finetune"
}
