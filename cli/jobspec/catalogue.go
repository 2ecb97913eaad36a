package jobspec

import (
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"idlemesh/cli/term"
	"idlemesh/mesh/serving/catalogue"
)

// CatalogueModel returns the model that a text names, if its files are on this machine and unchanged. A file of that
// name in dir takes precedence.
func CatalogueModel(
	ctx context.Context, cat catalogue.Catalogue, dir, text string,
) (e catalogue.Entry, found bool, err error) {
	if _, err := os.Lstat(resolvePath(dir, text)); err == nil {
		return e, false, nil
	}
	return localModel(ctx, cat, text)
}

// ModelToAdd is like CatalogueModel in the working directory, but a directory with only an adapter takes no
// precedence, because a tuned model is often named after it.
func ModelToAdd(ctx context.Context, cat catalogue.Catalogue, text string) (e catalogue.Entry, found bool, err error) {
	if isDir(text) && hasAny(text, "adapter*.safetensors") && !hasAny(text, "config.json") {
		return localModel(ctx, cat, text)
	}
	return CatalogueModel(ctx, cat, "", text)
}

// localModel is like CatalogueModel, but lets no file take precedence.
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

// ExpandModels replaces the catalogue names in a job's module and inputs by their files. The input "model" brings its
// adapter along, unless the job has one.
func ExpandModels(ctx context.Context, cat catalogue.Catalogue, settings []Setting) ([]Setting, error) {
	expanded := slices.Clone(settings)
	for i, s := range settings {
		input, name, _ := strings.Cut(s.Text, "=")
		if s.Option == "module" && !s.isBundled() {
			name = s.Text
		} else if s.Option != "input" {
			continue
		}
		e, found, err := CatalogueModel(ctx, cat, s.dir, name)
		// A model is often named after the directory that it was added from, or that holds its adapter.
		if input == "model" && needsModelFile(settings) && isDir(resolvePath(s.dir, name)) {
			e, found, err = localModel(ctx, cat, name)
		}
		switch {
		case err != nil:
			return nil, err
		case !found:
			continue
		case s.Option == "module" && !isONNX(e.Path()):
			return nil, term.Usage("meshctl run, batch or serve", "submit: %s is not an ONNX model", name)
		}
		expanded[i].Text = strings.TrimSuffix(s.Text, name) + e.Path()
		if e.Adapter != nil && input == "model" && !slices.ContainsFunc(settings, func(x Setting) bool {
			return x.Option == "input" && strings.HasPrefix(x.Text, "adapter=")
		}) {
			s.Text = "adapter=" + e.Adapter.Path
			expanded = append(expanded, s)
		}
	}
	return expanded, nil
}

// needsModelFile reports whether the job's module is one that cannot read a directory as its input "model".
func needsModelFile(settings []Setting) bool {
	return slices.ContainsFunc(settings, func(s Setting) bool {
		name := strings.TrimSuffix(filepath.Base(s.Text), ".wasm")
		return s.Option == "module" && (name == "generate" || name == "finetune")
	})
}

func isDir(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// hasAny reports whether a directory has an entry that matches one of the patterns, which must be valid.
func hasAny(dir string, patterns ...string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		matches, _ := fs.Glob(os.DirFS(dir), pattern)
		return len(matches) > 0
	})
}
