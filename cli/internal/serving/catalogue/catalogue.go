// Package catalogue stores the list of models that meshctl serve offers.
//
// Entries are signed and identify their files by hash. The package also downloads models from Hugging Face,
// converts language models to GGUF, and reports how models have performed on the mesh. Several processes may use a
// Catalogue at once.
package catalogue

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"idlemesh/cli/internal/serving/preflight"
	"idlemesh/gpu/model/llm"
	"idlemesh/ledger/record"
	"idlemesh/mesh/atomicfile"
	"idlemesh/mesh/client"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/wire"
)

// ErrNotFound is returned for a model that is not in the catalogue, or not on the hub.
var ErrNotFound = errors.New("no such model")

// An Entry describes one model. Its JSON field names are also its stored format.
type Entry struct {
	Name string `json:"name"`
	// Hash is the SHA-256 of the model file. For a split model, it is the SHA-256 of the hashes of all parts. With an
	// adapter, it is the SHA-256 of the base model's Hash followed by the adapter's. With a Pipeline, it is the SHA-256
	// of what sha256sum prints for the names of the Files.
	Hash string `json:"sha256"`
	preflight.Facts
	Files []File        `json:"files"`
	Added record.Millis `json:"added_unix_ms"`
	// Public makes the model's files public inputs; see client.Input.
	Public bool `json:"public,omitempty"`
	// Adapter is a LoRA adapter that is applied to the model, or nil. It is never public.
	Adapter *File `json:"adapter,omitempty"`
	// Pipeline is nil for a language model.
	Pipeline *Pipeline `json:"pipeline,omitempty"`
	// Engine applies only to a language model.
	Engine EngineOptions `json:"engine,omitzero"`
	// Origin is set if the mesh stores the model, whose Files then have no paths.
	Origin *Origin `json:"origin,omitempty"`
	// Source is the hf: name or the path by which meshctl run has added the model.
	Source string `json:"source,omitempty"`

	members []*Entry // see ShareBases
}

// A File is one file of a model, as it was when the model was added.
type File struct {
	Path     string `json:"path"`
	Hash     string `json:"sha256"`
	Size     int64  `json:"size"`
	Modified int64  `json:"modified_unix_ns"`
	// Name is the file's path in its repository. It is set only in an entry with a Pipeline.
	Name string `json:"name,omitempty"`
	// Hub is set if a public repository has this very file, so that a gateway can fetch it from there.
	Hub wire.HubFile `json:"hub,omitzero"`
}

// Type implements record.Record.
func (Entry) Type() record.Type { return "idlemesh/model" }

// Same reports whether two entries have the same files and batch limits. If so, one replica can serve both.
func (e *Entry) Same(o *Entry) bool {
	return e.Hash == o.Hash && e.sameSettings(o) &&
		slices.EqualFunc(e.members, o.members, func(a, b *Entry) bool { return a.Name == b.Name && a.Hash == b.Hash })
}

func (e *Entry) sameSettings(o *Entry) bool {
	return e.Batch == o.Batch && e.Context == o.Context && e.Cache == o.Cache &&
		e.options() == o.options() && (e.Pipeline == nil || e.Memory == o.Memory)
}

// Size returns the total size of the model's files in bytes.
func (e *Entry) Size() (n uint64) {
	for _, f := range e.Files {
		n += uint64(f.Size)
	}
	return n
}

// A Progress function receives the number of bytes hashed or downloaded so far.
type Progress func(what string, done, total int64)

// Describe inspects and hashes a GGUF file, and returns its entry without a name.
func Describe(ctx context.Context, path string, limits llm.BatchLimits, progress Progress) (e Entry, err error) {
	return DescribeAdapted(ctx, path, "", limits, progress)
}

// DescribeAdapted is like Describe for a model with the LoRA adapter in the given file, unless that is empty.
func DescribeAdapted(
	ctx context.Context, path, adapter string, limits llm.BatchLimits, progress Progress,
) (e Entry, err error) {
	if path, err = filepath.Abs(path); err != nil {
		return e, err
	}
	facts, paths, err := preflight.InspectAdapted(path, adapter, limits)
	if err != nil {
		return e, err
	}
	e = Entry{Facts: facts, Added: record.At(time.Now())}
	for _, path := range paths {
		f, err := hashFile(ctx, path, progress)
		if err != nil {
			return e, err
		}
		e.Files, e.Hash = append(e.Files, f), e.Hash+f.Hash
	}
	if len(paths) > 1 {
		e.Hash = fmt.Sprintf("%x", sha256.Sum256([]byte(e.Hash)))
	}
	if adapter == "" {
		return e, nil
	}
	if adapter, err = filepath.Abs(adapter); err != nil {
		return e, err
	}
	f, err := hashFile(ctx, adapter, func(string, int64, int64) {})
	e.Adapter, e.Hash = &f, fmt.Sprintf("%x", sha256.Sum256([]byte(e.Hash+f.Hash)))
	return e, err
}

func hashFile(ctx context.Context, path string, progress Progress) (File, error) {
	f, err := os.Open(path)
	if err != nil {
		return File{}, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return File{}, err
	}
	h := sha256.New()
	err = copyWithProgress(ctx, h, f, func(done int64) { progress("hash", done, info.Size()) })
	return File{
		Path: path, Hash: fmt.Sprintf("%x", h.Sum(nil)), Size: info.Size(), Modified: info.ModTime().UnixNano(),
	}, err
}

// copyWithProgress copies r to w until EOF or until ctx is cancelled, and reports the bytes copied so far.
func copyWithProgress(ctx context.Context, w io.Writer, r io.Reader, report func(done int64)) error {
	for done := int64(0); ctx.Err() == nil; {
		n, err := io.CopyN(w, r, 256<<10)
		done += n
		report(done)
		if err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
	}
	return context.Cause(ctx)
}

// Inputs returns the model's files as job inputs. It fails if a file has changed since it was added.
func (e *Entry) Inputs(ctx context.Context) (inputs []client.Input, err error) {
	for i, f := range e.Files {
		inputs = append(inputs, f.input(llm.PartPath("model", i), e.Public))
		err = cmp.Or(err, f.checkUnchanged(ctx))
	}
	for name, f := range e.eachAdapter {
		inputs = append(inputs, client.Input{Name: name, Open: f.open})
		err = cmp.Or(err, f.checkUnchanged(ctx))
	}
	if err != nil {
		return nil, fmt.Errorf("%w; run meshctl models add FILE --name %s", err, e.Name)
	}
	return inputs, nil
}

func (f File) input(name string, public bool) client.Input {
	in := client.Input{Name: name, Open: f.open, Public: public}
	if f.Hub != (wire.HubFile{}) {
		in.Hub = &client.HubSource{File: f.Hub, Excerpt: wire.Excerpt{Length: f.Size}}
	}
	return in
}

func (f File) open() (io.ReadCloser, error) { return os.Open(f.Path) }

// looksUnchanged is a quick guess, by which models are grouped. It never decides what a job gets.
func (f File) looksUnchanged() bool {
	info, err := os.Stat(f.Path)
	return err == nil && info.Size() == f.Size && info.ModTime().UnixNano() == f.Modified
}

// checkUnchanged hashes the file again, because a copy or a write through a mapping can keep its size and its time.
func (f File) checkUnchanged(ctx context.Context) error {
	now, err := hashFile(ctx, f.Path, func(string, int64, int64) {})
	if err == nil && now.Hash != f.Hash {
		err = fmt.Errorf("%s has changed since it was added", f.Path)
	}
	return err
}

var (
	validName = regexp.MustCompile(`^[a-zA-Z0-9][\w.-]*([/:][a-zA-Z0-9][\w.-]*)*$`)
	notInName = regexp.MustCompile(`(-\d{5}-of-\d{5})?\.gguf$|[^a-z0-9._-]+`)
)

// NameOf derives the default model name from a file path.
func NameOf(path string) string {
	return strings.Trim(notInName.ReplaceAllString(strings.ToLower(filepath.Base(path)), "-"), "-._")
}

// CheckName returns an error if its argument is not a valid model name.
func CheckName(name string) error {
	if len(name) > 100 || !validName.MatchString(name) {
		return fmt.Errorf("invalid model name %q: use up to 100 letters, digits, dots, underscores, hyphens, "+
			"slashes or colons, as in Qwen/Qwen3-0.6B or llama3.2:1b", name)
	}
	return nil
}

// fileNames returns the conversions from a model's name to the name of its file, and back. They avoid the characters
// that some file systems forbid, and capitals, which some do not distinguish.
func fileNames() (toFile, toModel *strings.Replacer) {
	pairs := []string{"/", "=", ":", "@"}
	for c := 'a'; c <= 'z'; c++ {
		pairs = append(pairs, strings.ToUpper(string(c)), "+"+string(c))
	}
	toFile = strings.NewReplacer(pairs...)
	slices.Reverse(pairs)
	return toFile, strings.NewReplacer(pairs...)
}

var toFileName, toModelName = fileNames()

// A Catalogue is the set of models in a home directory. Every entry must be signed by Key.
type Catalogue struct {
	Home string
	Key  identity.Key
}

const entryFile = ".cbor"

func (c Catalogue) path(name string) string { return filepath.Join(c.Home, "models", name) }

func (c Catalogue) entryPath(name string) string { return c.path(toFileName.Replace(name) + entryFile) }

// Downloads returns the directory for downloaded models.
func (c Catalogue) Downloads() string { return c.path("downloads") }

// Put signs and stores an entry, replacing any entry with the same name.
func (c Catalogue) Put(e Entry) error {
	signed, err := record.Sign(c.Key, e)
	if err := errors.Join(err, CheckName(e.Name), os.MkdirAll(c.path(""), 0o700)); err != nil {
		return err
	}
	return errors.Join(atomicfile.WriteFile(c.entryPath(e.Name), signed.Raw()), os.RemoveAll(c.stoppedPath(e.Name)))
}

// Get returns the named entry after verifying its signature. Its paths are right even if the home has moved.
func (c Catalogue) Get(name string) (Entry, error) {
	if CheckName(name) != nil {
		return Entry{}, ErrNotFound
	}
	raw, err := os.ReadFile(c.entryPath(name))
	if errors.Is(err, fs.ErrNotExist) {
		return Entry{}, ErrNotFound
	} else if err != nil {
		return Entry{}, err
	}
	signed, err := record.Open[Entry](raw)
	if err != nil || signed.By() != c.Key.ID() || signed.Value.Name != name {
		return Entry{},
			fmt.Errorf("model %s: %w with this home's key; add the model again, or run meshctl models rm %[1]s",
				name, record.ErrSignature)
	}
	c.relocate(&signed.Value)
	return signed.Value, nil
}

// List returns the valid entries, and an error that describes the invalid ones.
func (c Catalogue) List() (entries []Entry, invalid error) {
	files, err := os.ReadDir(c.path(""))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, f := range files {
		if name, ok := strings.CutSuffix(f.Name(), entryFile); ok {
			if e, err := c.Get(toModelName.Replace(name)); err == nil {
				entries = append(entries, e)
			} else if err != ErrNotFound {
				invalid = errors.Join(invalid, err)
			}
		}
	}
	slices.SortFunc(entries, func(a, b Entry) int { return strings.Compare(a.Name, b.Name) })
	return entries, invalid
}

// Remove deletes an entry, even a damaged one, and returns as much of the entry as was readable. It does not delete
// the model's files.
func (c Catalogue) Remove(name string) (Entry, error) {
	e, err := c.Get(name)
	e.Name = name
	if err == ErrNotFound {
		return e, err
	}
	return e, errors.Join(os.Remove(c.entryPath(name)), os.RemoveAll(c.stoppedPath(name)))
}
