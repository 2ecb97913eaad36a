package jobspec

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"idlemesh/cli/internal/term"
	"idlemesh/mesh/client"
)

// LocalSources returns the paths from which a job with the given settings reads its module, inputs and secrets. A
// directory that ListDirectories has listed comes with the members that are sent. Some paths name no file, such as
// a URL.
func (d *Options) LocalSources(settings []Setting) map[string][]string {
	sources, named := map[string][]string{}, map[string]string{}
	for _, s := range settings {
		var name, path string
		switch {
		case s.Option == "module" && !s.isBundled():
			path = s.absolute()
		case s.Option == "input" || s.Option == "secret":
			name, path, _ = strings.Cut(s.absolute(), "=")
		default:
			continue
		}
		if path == term.StdinName {
			path = "/dev/stdin" // This leads to the file of a redirection.
		}
		sources[path] = nil
		if s.Option == "input" {
			named[name] = path
		}
	}
	for _, in := range d.Inputs {
		path, isNamed := named[in.Name]
		if !isNamed {
			path = openedPath(in) // The weights beside an ONNX model are inputs that no setting names.
		}
		sources[path] = slices.Concat(sources[path], listedPaths(in))
	}
	delete(sources, "")
	return sources
}

// Supersede tells each input directory which of its files are among some earlier results, whose paths have no links.
func (d *Options) Supersede(settings []Setting, results []string) {
	for _, s := range settings {
		name, path, _ := strings.Cut(s.absolute(), "=")
		i := slices.IndexFunc(d.Inputs, func(in client.Input) bool { return in.Name == name && in.Dir != nil })
		if s.Option != "input" || i < 0 {
			continue
		}
		dir, _ := filepath.EvalSymlinks(path) // If that fails, so does the listing.
		for _, result := range results {
			if member, err := filepath.Rel(dir, result); err == nil && filepath.IsLocal(member) {
				Put(&d.Inputs[i].Superseded, filepath.ToSlash(member), true)
			}
		}
	}
}

func listedPaths(in client.Input) (paths []string) {
	if in.Listing != nil {
		for _, f := range in.Listing.Files {
			paths = append(paths, f.Path)
		}
	}
	return paths
}

// openedPath returns the path of the file that an input opens, or "" if it has none.
func openedPath(in client.Input) string {
	if in.Open == nil {
		return ""
	}
	r, err := in.Open()
	if err != nil {
		return ""
	}
	defer r.Close()
	if f, isFile := r.(*os.File); isFile {
		return f.Name()
	}
	return ""
}
