// Package catalogue keeps the models that a home serves, as signed entries that name files by their
// hashes. It fetches files from Hugging Face, and tells what the mesh knows of a model.
//
// Several processes may use a Catalogue at once.
package catalogue

import (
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

	"idlemesh/gpu/model/llm"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/durable"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/serving/preflight"
)

// ErrNotFound is returned for a name that has no entry, here or on the hub.
var ErrNotFound = errors.New("no such model")

// An Entry is one model. Its fields are stored under their JSON names.
type Entry struct {
	Name string `json:"name"`
	Hash string `json:"sha256"` // of the file; with parts, of their hashes
	preflight.Facts
	Files []File        `json:"files"`
	Added record.Millis `json:"added_unix_ms"`
}

// A File is a part of a model, where it lay when it was added.
type File struct {
	Path     string `json:"path"`
	Hash     string `json:"sha256"`
	Size     int64  `json:"size"`
	Modified int64  `json:"modified_unix_ns"`
}

// Type implements record.Record.
func (Entry) Type() record.Type { return "idlemesh/model" }

// Same reports whether a replica of one will do for the other.
func (e *Entry) Same(o *Entry) bool {
	return e.Hash == o.Hash && e.Batch == o.Batch && e.Context == o.Context && e.Cache == o.Cache
}

// Size is the bytes of all files.
func (e *Entry) Size() (n uint64) {
	for _, f := range e.Files {
		n += uint64(f.Size)
	}
	return n
}

// Progress is told how many bytes of a file have been hashed or fetched.
type Progress func(what string, done, total int64)

// Describe makes the entry of a GGUF file, but for its name.
func Describe(ctx context.Context, path string, room llm.BatchLimits, progress Progress) (e Entry, err error) {
	if path, err = filepath.Abs(path); err != nil {
		return e, err
	}
	facts, paths, err := preflight.Inspect(path, room)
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
	return e, nil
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
	err = pour(ctx, h, f, func(done int64) { progress("hash", done, info.Size()) })
	return File{path, fmt.Sprintf("%x", h.Sum(nil)), info.Size(), info.ModTime().UnixNano()}, err
}

// pour copies until ctx ends, and tells how far it is.
func pour(ctx context.Context, w io.Writer, r io.Reader, tell func(done int64)) error {
	for done := int64(0); ctx.Err() == nil; {
		n, err := io.CopyN(w, r, 256<<10)
		done += n
		if tell(done); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
	}
	return context.Cause(ctx)
}

// Inputs returns the files for a job, if they are what was signed.
func (e *Entry) Inputs(ctx context.Context) (inputs []client.Input, err error) {
	for i, f := range e.Files {
		now := f
		if info, failed := os.Stat(f.Path); failed != nil || info.Size() != f.Size || info.ModTime().UnixNano() != f.Modified {
			now, err = hashFile(ctx, f.Path, func(string, int64, int64) {})
		}
		if err == nil && now.Hash != f.Hash {
			err = fmt.Errorf("%s has changed since it was added", f.Path)
		}
		if err != nil {
			return nil, fmt.Errorf("%w: meshctl models add FILE --name %s", err, e.Name)
		}
		inputs = append(inputs, client.Input{Name: llm.PartPath("model", i), Open: func() (io.ReadCloser, error) { return os.Open(f.Path) }})
	}
	return inputs, nil
}

var (
	validName = regexp.MustCompile(`^[a-z0-9][a-z0-9._-]{0,99}$`)
	notInName = regexp.MustCompile(`(-\d{5}-of-\d{5})?\.gguf$|[^a-z0-9._-]+`)
)

// NameOf is what a file's model is called unless somebody says.
func NameOf(path string) string {
	return strings.Trim(notInName.ReplaceAllString(strings.ToLower(filepath.Base(path)), "-"), "-._")
}

// CheckName refuses what cannot be the name of a model.
func CheckName(name string) error {
	if !validName.MatchString(name) {
		return fmt.Errorf("name %q: want up to 100 small letters and digits, with . _ or - between", name)
	}
	return nil
}

// A Catalogue is the entries that a home's key has signed.
type Catalogue struct {
	Home string
	Key  identity.Key
}

const entryFile = ".cbor"

func (c Catalogue) path(name string) string { return filepath.Join(c.Home, "models", name) }

// Downloads is the folder for files that are fetched.
func (c Catalogue) Downloads() string { return c.path("downloads") }

// Put signs an entry, and keeps it in place of any of that name.
func (c Catalogue) Put(e Entry) error {
	signed, err := record.Sign(c.Key, e)
	if err := errors.Join(err, CheckName(e.Name), os.MkdirAll(c.path(""), 0o700)); err != nil {
		return err
	}
	return durable.WriteFile(c.path(e.Name+entryFile), signed.Raw())
}

// Get returns an entry whose signature holds.
func (c Catalogue) Get(name string) (Entry, error) {
	if CheckName(name) != nil {
		return Entry{}, ErrNotFound
	}
	raw, err := os.ReadFile(c.path(name + entryFile))
	if errors.Is(err, fs.ErrNotExist) {
		return Entry{}, ErrNotFound
	} else if err != nil {
		return Entry{}, err
	}
	signed, err := record.Open[Entry](raw)
	if err != nil || signed.By() != c.Key.ID() || signed.Value.Name != name {
		return Entry{}, fmt.Errorf("model %s: %w under this home's key: add it again, or meshctl models rm %[1]s", name, record.ErrSignature)
	}
	return signed.Value, nil
}

// List returns the entries that hold, and what is wrong with the others.
func (c Catalogue) List() (entries []Entry, wrong error) {
	files, err := os.ReadDir(c.path(""))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, f := range files {
		if name, ok := strings.CutSuffix(f.Name(), entryFile); ok {
			if e, err := c.Get(name); err == nil {
				entries = append(entries, e)
			} else if err != ErrNotFound {
				wrong = errors.Join(wrong, err)
			}
		}
	}
	slices.SortFunc(entries, func(a, b Entry) int { return strings.Compare(a.Name, b.Name) })
	return entries, wrong
}

// Remove takes an entry out, even a damaged one, and returns what it could read of it. Files stay.
func (c Catalogue) Remove(name string) (Entry, error) {
	e, err := c.Get(name)
	if e.Name = name; err == ErrNotFound {
		return e, err
	}
	return e, os.Remove(c.path(name + entryFile))
}
