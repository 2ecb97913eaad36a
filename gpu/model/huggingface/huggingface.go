// Package huggingface presents a Hugging Face language model as the equivalent GGUF file.
//
// The model is a set of safetensors shards with their config.json and tokenizer.json. Translating it lets one loader
// serve both formats, and lets gguf.File.Convert write it out. Tensors are read on demand, and all files may be
// untrusted.
package huggingface

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/internal/tokenizerjson"
)

// MaxFileSize is the largest size in bytes of a model's files other than its weights.
const MaxFileSize = tokenizerjson.MaxSize

const (
	maxConfigSize = 4 << 20 // tokenizer_config.json lists every added token, which takes 1.2 MB for Gemma 3
	maxIndexSize  = 16 << 20
	maxShards     = 1 << 9

	singleShard = "model.safetensors"
	shardIndex  = singleShard + ".index.json"
)

// A ReadFunc returns a file of a repository, or an error that wraps fs.ErrNotExist. It may truncate a file that is
// larger than MaxFileSize to one byte more than that.
type ReadFunc func(name string) ([]byte, error)

// limited reads a file and checks its size.
func (read ReadFunc) limited(name string, limit int) ([]byte, error) {
	b, err := read(name)
	if err == nil && len(b) > limit {
		err = fmt.Errorf("%s: %w: it exceeds the limit of %d MiB", name, gguf.ErrFormat, limit>>20)
	}
	return b, err
}

// decode reads a JSON file into v, and reports whether the file exists.
func (read ReadFunc) decode(name string, limit int, v any) (found bool, err error) {
	b, err := read.limited(name, limit)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	if err := json.Unmarshal(b, v); err != nil {
		return false, fmt.Errorf("%s: %w: %v", name, gguf.ErrFormat, err)
	}
	return true, nil
}

// A Model is a supported model whose weights have not been read yet.
type Model struct {
	// Shards lists the names of the safetensors files. None of them has a directory.
	Shards []string

	config config
	values map[string]any // GGUF metadata
}

// Inspect reads the small files of a repository, and fails if the model is not supported. It reads config.json first,
// so that an unsupported architecture is refused before anything else is fetched.
func Inspect(read ReadFunc) (*Model, error) {
	c, err := readConfig(read)
	if err != nil {
		return nil, err
	}
	m := &Model{config: c, values: c.values()}
	if m.Shards, err = ShardNames(read); err != nil {
		return nil, err
	}
	if err := addTokenizer(m.values, read, c); err != nil {
		return nil, err
	}
	return m, m.addTower(read)
}

// ShardNames returns the names of the safetensors files of a repository. None of them has a directory.
func ShardNames(read ReadFunc) ([]string, error) {
	var index struct {
		Shards map[string]string `json:"weight_map"`
	}
	if found, err := read.decode(shardIndex, maxIndexSize, &index); !found {
		return []string{singleShard}, err
	}
	names := slices.Compact(slices.Sorted(maps.Values(index.Shards)))
	if len(names) == 0 || len(names) > maxShards {
		return nil, fmt.Errorf("%s: %w: it lists %d shards, want 1 to %d", shardIndex, gguf.ErrFormat, len(names),
			maxShards)
	}
	for _, name := range names {
		if strings.ContainsAny(name, `/\:`) || !strings.HasSuffix(name, ".safetensors") {
			return nil, fmt.Errorf("%s: %w: %.80q is not a safetensors file in the same directory", shardIndex,
				gguf.ErrFormat, name)
		}
	}
	return names, nil
}

// Open parses the headers of the shards, which the callback opens by name. The File keeps the readers to read tensor
// data later. A tensor that is not Apart lies in the shard whose index in Shards is its Split.
func (m *Model) Open(open func(name string) (*io.SectionReader, error)) (*gguf.File, error) {
	var t translator
	for i, name := range m.Shards {
		r, err := open(name)
		if err != nil {
			return nil, err
		}
		if i == 0 {
			t = newTranslator(m.config, gguf.New(r, maps.Clone(m.values), map[string]gguf.Tensor{}))
		} else {
			t.file.AddSplit(r)
		}
		if err := t.readShard(r, i); err != nil {
			return nil, fmt.Errorf("%s: %w: %v", name, gguf.ErrFormat, err)
		}
	}
	if err := t.finish(); err != nil {
		return nil, fmt.Errorf("model: %w: %v", gguf.ErrFormat, err)
	}
	return t.file, t.checkTower()
}

// Files returns a ReadFunc for files in memory. A nil file does not exist.
func Files(files map[string][]byte) ReadFunc {
	return func(name string) ([]byte, error) {
		if files[name] == nil {
			return nil, fs.ErrNotExist
		}
		return files[name], nil
	}
}

// Read is like Inspect and Open for a model in the single safetensors file r, of size bytes.
func Read(r io.ReaderAt, size int64, config, tokenizer []byte) (*gguf.File, error) {
	m, err := Inspect(Files(map[string][]byte{"config.json": config, "tokenizer.json": tokenizer}))
	if err != nil {
		return nil, err
	}
	return m.Open(func(string) (*io.SectionReader, error) { return io.NewSectionReader(r, 0, max(size, 0)), nil })
}
