package catalogue

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/pipeline"
	"idlemesh/ledger/record"
)

// A Pipeline describes a model that does not generate text. Its JSON field names are also its stored format.
type Pipeline struct {
	pipeline.Spec
	// These fields give the kernels' cost for 1,000 tokens of text. They are zero if the model takes no text.
	FLOP  uint64 `json:"flop_per_1000_tokens,omitempty"`
	Bytes uint64 `json:"bytes_per_1000_tokens,omitempty"`
}

// Generation is the task of a language model.
const Generation pipeline.Task = "generation"

// Task returns what the model does.
func (e *Entry) Task() pipeline.Task {
	if e.Pipeline == nil {
		return Generation
	}
	return e.Pipeline.Task
}

// runOptions holds what distinguishes the replicas of two entries with the same hash and limits.
type runOptions struct {
	pipeline      pipeline.Options
	kv            llm.KVType
	noSpeculation bool
	draft, blobs  string
}

func (e *Entry) options() runOptions {
	o := runOptions{kv: e.Engine.KV, noSpeculation: e.Engine.NoSpeculation}
	if e.Pipeline != nil {
		o.pipeline = e.Pipeline.Options
	}
	if e.Engine.Draft != nil {
		o.draft = e.Engine.Draft.Hash
	}
	if e.Origin != nil { // Hash is only the publisher's claim.
		o.blobs = e.Origin.Digest
	}
	return o
}

func isONNX(name string) bool { return strings.EqualFold(path.Ext(name), ".onnx") }

// selectGraph returns the ONNX file whose path ends in the wanted one. If none is wanted, it returns the model.onnx of
// Optimum's exports, or the only file.
func selectGraph(names []string, want string) (string, error) {
	all := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !isONNX(name) })
	for _, name := range []string{cmp.Or(want, "model.onnx"), cmp.Or(want, "onnx/model.onnx")} {
		if slices.Contains(all, name) {
			return name, nil
		}
	}
	fit := slices.DeleteFunc(slices.Clone(all), func(name string) bool {
		return want != "" && !strings.HasSuffix(name, "/"+want)
	})
	if len(fit) != 1 {
		return "", fmt.Errorf("%w: append /FILE to choose one of the %d ONNX files: %.1000s", ErrNotFound, len(all),
			strings.Join(all, ", "))
	}
	return fit[0], nil
}

// splitGraph divides the slash-separated path of an ONNX file into the directory that holds its config and tokenizer,
// and its name in there. Repositories keep their exports in a subdirectory named onnx.
func splitGraph(file string) (root, name string) {
	if root, name = path.Split(file); path.Base(root) == "onnx" {
		return strings.TrimSuffix(root, "onnx/"), "onnx/" + name
	}
	return root, name
}

// selectPipeline decides how a repository with the given files is served. It returns false for a language model, and
// for one that only the language model's loader can refuse by name. The graph is empty for safetensors.
func selectPipeline(names []string, open pipeline.Opener) (graph string, ok bool, err error) {
	c, err := pipeline.ReadConfig(open)
	hasSafetensors := slices.Contains(names, "model.safetensors") ||
		slices.Contains(names, "model.safetensors.index.json")
	switch {
	case err != nil:
		return "", false, err
	case hasSafetensors && c.Supported():
		return "", true, nil
	case !slices.ContainsFunc(names, isONNX) || hasSafetensors && c.Generates():
		return "", false, nil
	}
	graph, err = selectGraph(names, "")
	return graph, true, err
}

// A directory opens the files of a model, and remembers them in the order of their first use.
type directory struct {
	root   string
	files  openFiles
	names  []string
	opened map[string]onnx.File
}

func (d *directory) open(name string) (f onnx.File, err error) {
	if f, ok := d.opened[name]; ok {
		return f, nil
	}
	if err := checkInside(d.root, name); err != nil {
		return f, err
	}
	if f.SectionReader, err = d.files.open(filepath.Join(d.root, name)); err != nil {
		return f, err
	}
	if d.opened == nil {
		d.opened = map[string]onnx.File{}
	}
	d.names, d.opened[name] = append(d.names, name), f
	return f, nil
}

// checkInside keeps a downloaded model from naming a private file, which would then be uploaded with it. It refuses
// hidden files, and links that leave the directory for anywhere but the blobs of Hugging Face's cache.
func checkInside(root, name string) error {
	if !filepath.IsLocal(name) || strings.Contains("/"+filepath.ToSlash(name), "/.") {
		return fmt.Errorf("%.100q is hidden or outside the model's directory", name)
	}
	root, errRoot := filepath.EvalSymlinks(root)
	target, err := filepath.EvalSymlinks(filepath.Join(root, name))
	if err := cmp.Or(errRoot, err); err != nil {
		return err
	}
	inside, _ := filepath.Rel(root, target) // An error leaves the path empty, which is not local.
	cache, _, isSnapshot := strings.Cut(filepath.ToSlash(root), "/snapshots/")
	if filepath.IsLocal(inside) && !strings.Contains("/"+filepath.ToSlash(inside), "/.") ||
		isSnapshot && filepath.ToSlash(filepath.Dir(target)) == cache+"/blobs" {
		return nil
	}
	return fmt.Errorf("%.100q is a link to another directory; copy the file next to the model", name)
}

// LocatePipeline reports whether a file or directory holds a model for DescribePipeline, and returns the first
// arguments of that function.
func LocatePipeline(source string) (root, graph string, ok bool, err error) {
	source, err = filepath.Abs(source)
	if info, missing := os.Stat(source); err != nil || missing != nil {
		return "", "", false, err
	} else if !info.IsDir() {
		return locateFile(source)
	}
	names, _ := fs.Glob(os.DirFS(source), "*") // These patterns are valid.
	if needsExport(names) {
		return "", "", false, ErrNotExported
	}
	exports, _ := fs.Glob(os.DirFS(source), "onnx/*")
	var files openFiles
	defer files.close()
	graph, ok, err = selectPipeline(append(names, exports...), func(name string) (f onnx.File, err error) {
		f.SectionReader, err = files.open(filepath.Join(source, name))
		return f, err
	})
	return source, graph, ok, err
}

func locateFile(source string) (root, graph string, ok bool, err error) {
	if !isONNX(source) {
		return "", "", false, nil
	}
	root, graph = splitGraph(filepath.ToSlash(source))
	if checkInside(root, graph) != nil { // The user has named this file, so it may be a link to anywhere.
		source, err = filepath.EvalSymlinks(source)
		root, graph = splitGraph(filepath.ToSlash(source))
	}
	return filepath.Clean(root), graph, true, err
}

// DescribePipeline inspects and hashes the model in a directory, and returns its entry with a suggested name. The
// entry's Batch is unset. An unsupported model is refused with gguf.ErrFormat.
func DescribePipeline(ctx context.Context, root string, o pipeline.Options, progress Progress) (e Entry, err error) {
	d := &directory{root: root}
	defer d.files.close()
	m, err := pipeline.Open(d.open, o)
	var needs pipeline.Resources
	if err == nil {
		var size int64
		for _, f := range d.opened {
			size += f.Size()
		}
		needs, err = m.Estimate(uint64(size))
	}
	if err != nil {
		return e, formatError(err)
	}
	e = Entry{
		Name: NameOf(root), Added: record.At(time.Now()),
		Pipeline: &Pipeline{m.Spec, needs.TokenCost.FLOP, needs.TokenCost.Bytes},
	}
	e.Family, e.Quantisation, e.Context, e.Weights, e.Memory = m.Family, m.Format, m.MaxTokens, m.Weights, needs.Memory
	if stem := strings.TrimSuffix(path.Base(o.Graph), path.Ext(o.Graph)); o.Graph != "" && stem != "model" {
		e.Name += strings.TrimPrefix(stem, "model")
		if !strings.HasPrefix(stem, "model") {
			e.Name = stem
		}
		e.Name = NameOf(e.Name)
	}
	return e, e.hashFiles(ctx, d, progress)
}

func (e *Entry) hashFiles(ctx context.Context, d *directory, progress Progress) error {
	h := sha256.New()
	for _, name := range d.names {
		report := progress
		if !isWeights(name) {
			report = func(string, int64, int64) {}
		}
		f, err := hashFile(ctx, filepath.Join(d.root, name), report)
		if err != nil {
			return err
		}
		f.Name = name
		e.Files = append(e.Files, f)
		fmt.Fprintf(h, "%s  %s\n", f.Hash, name)
	}
	e.Hash = fmt.Sprintf("%x", h.Sum(nil))
	return nil
}

func formatError(err error) error {
	if err == nil || errors.Is(err, gguf.ErrFormat) || errors.Is(err, ErrNotFound) {
		return err
	}
	return fmt.Errorf("%w: %w", gguf.ErrFormat, err)
}

// fetchPipeline downloads the files that a model opens, which are only the small ones if it is unsupported. It returns
// the model's directory or ONNX file, or an empty path if the repository is for the language model's loader.
func (r *repository) fetchPipeline(ctx context.Context, want string) (string, error) {
	var files openFiles
	defer files.close()
	var root, graph string
	var failed, err error
	open := func(name string) (f onnx.File, err error) {
		if err := r.fetchFile(ctx, root+name); err != nil {
			if !errors.Is(err, gguf.ErrFormat) {
				failed = err
			}
			return f, err
		}
		f.SectionReader, err = files.open(filepath.Join(r.directory(), root+name))
		return f, err
	}
	ok := isONNX(want)
	if ok {
		graph, err = selectGraph(r.names(), want)
	} else if want == "" {
		graph, ok, err = selectPipeline(r.names(), open)
	}
	if ok && r.has(".gguf") && want == "" && (graph != "" || err != nil) {
		return "", nil
	}
	if ok && err == nil && r.Mix != "" {
		err = errors.New("only language models can be quantised; omit --quantize")
	}
	if !ok || err != nil {
		return "", cmp.Or(failed, formatError(err))
	}
	root, graph = splitGraph(graph)
	_, err = pipeline.Open(open, pipeline.Options{Graph: graph})
	return filepath.Join(r.directory(), root+graph), cmp.Or(failed, formatError(err))
}
