package modelfit

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"

	"idlemesh/cli/internal/term"
	"idlemesh/gpu/model/onnx/job"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

const maxSourcesBytes = 16 << 20

// takeSources removes job.SourcesFile from the inputs, and returns an unnamed input for each location of external data
// that it lists. The list can name any of the tenant's files, so it is used only if the tenant passes it as an input,
// and never merely because it lies beside a model.
func (d *onnxJob) takeSources() (map[string]client.Input, error) {
	i := slices.IndexFunc(d.Inputs, func(in client.Input) bool { return in.Name == job.SourcesFile })
	if i < 0 {
		return nil, nil
	}
	open := d.Inputs[i].Open
	d.Inputs = slices.Delete(d.Inputs, i, i+1)
	if open == nil {
		return nil, fmt.Errorf("the input %s must be a local file", job.SourcesFile)
	}
	r, err := open()
	if err != nil {
		return nil, term.PlainError(err)
	}
	defer r.Close()
	var files []job.SourceFile
	text, err := term.ReadAll(r, maxSourcesBytes)
	if err == nil {
		err = json.Unmarshal(text, &files)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", job.SourcesFile, err)
	}
	inputs := map[string]client.Input{}
	for _, f := range files {
		if err := addExcerpts(inputs, f); err != nil {
			return nil, err
		}
	}
	return inputs, nil
}

// addExcerpts adds an input for each excerpt of a weights file. It fails if the file has changed since it was listed.
func addExcerpts(inputs map[string]client.Input, f job.SourceFile) error {
	info, err := os.Stat(f.Path)
	if err != nil || info.Size() != f.Size || info.ModTime().UnixNano() != f.Modified {
		return fmt.Errorf("%s was changed or removed after the model's weights were found in it; start the job again",
			f.Path)
	}
	onHub := wire.HubFile{Repository: f.Repository, Commit: f.Commit, Path: f.Name, SHA256: f.SHA256}
	for location, x := range f.Excerpts {
		in, err := client.ExcerptInput("", f.Path, info, wire.Excerpt(x))
		if err != nil {
			return err
		}
		if f.Repository != "" {
			in.Hub = &client.HubSource{File: onHub, Excerpt: wire.Excerpt(x), MayBePrivate: true}
		}
		inputs[location] = in
	}
	return nil
}
