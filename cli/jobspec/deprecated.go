package jobspec

import (
	"context"
	"io"

	"idlemesh/cli/internal/fitting"
	"idlemesh/cli/internal/modelfit"
	"idlemesh/cli/term"
	"idlemesh/mesh/client"
	"idlemesh/mesh/serving/catalogue"
)

// The functions in this file keep older programs compiling, which expect this package to handle models. Nothing else in
// the package may use these functions, or import the model packages that they import.

// Deprecated: Use [Options.Load].
func LoadModule(ctx context.Context, t term.Terminal, d *Options) error {
	return d.Load(ctx, t, new(modelfit.Fitter))
}

// Deprecated: Use [Options.Check].
func (d *Options) CheckONNX(t term.Terminal) error {
	if d.fitter == nil {
		return nil
	}
	return d.Check(t)
}

// Deprecated: Use [Options.FitTo].
func (d *Options) Fit(ctx context.Context, cl *client.Client) error {
	if d.fitter == nil {
		d.fitter = new(modelfit.Fitter)
	}
	return d.FitTo(ctx, cl)
}

// Deprecated: Use [Options.FitTo].
func FitModel(ctx context.Context, cl *client.Client, r *client.Request) error {
	_, err := modelfit.FitLanguageModel(ctx, cl, r)
	return err
}

// Deprecated: Use [Expand].
func ExpandModels(ctx context.Context, cat catalogue.Catalogue, settings []Setting) ([]Setting, error) {
	return Expand(settings, modelfit.Finder(ctx, cat))
}

// Deprecated: Use [catalogue.Catalogue.Get].
func CatalogueModel(
	ctx context.Context, cat catalogue.Catalogue, dir, text string,
) (e catalogue.Entry, found bool, err error) {
	return modelfit.CatalogueModel(ctx, cat, dir, text)
}

// Deprecated: Use [catalogue.Catalogue.Get].
func ModelToAdd(ctx context.Context, cat catalogue.Catalogue, text string) (e catalogue.Entry, found bool, err error) {
	return modelfit.ModelToAdd(ctx, cat, text)
}

// Deprecated: Only fitters read a job's files.
type File = fitting.File

// Deprecated: Only fitters read a job's files.
func Files(inputs []client.Input) (files []File, err error) { return fitting.Files(inputs) }

// Deprecated: Only fitters read a job's files.
func FindFile(files []File, path string) (*io.SectionReader, error) {
	return fitting.FindFile(files, path)
}
