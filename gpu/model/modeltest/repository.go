package modeltest

import (
	"archive/zip"
	"bytes"
	_ "embed"
	"encoding/json"
	"io"
	"io/fs"
	"math"
	"path"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/model/huggingface"
)

//go:embed testdata/repositories.zip
var repositories []byte

//go:embed testdata/adapters.zip
var adapters []byte

// Repositories returns the names of the tiny models. Each is a model_type, with a suffix if there are several.
func Repositories() []string {
	return []string{
		"llama", "mistral", "mixtral", "qwen2", "qwen3", "qwen3_moe", "gemma2", "gemma3_text", "phi3", "gemma",
		"ministral", "smollm3", "granite", "olmo2", "olmo3",
		"phi3-window", "gemma3_text-aperiodic", "qwen2-window", "smollm3-window",
		"gemma4", "gemma4_text", "gemma4_text-shared", "gemma4_text-experts",
		"qwen3_5_text", "qwen3_5_moe_text", "qwen3_5_moe", "gpt_oss",
	}
}

// Repository returns the files that transformers saved for a tiny random model with one of the names of Repositories.
func Repository(t testing.TB, family string) map[string][]byte {
	t.Helper()
	return unzip(t, repositories, family)
}

// DenseRepositories returns the Repositories that have neither experts nor linear attention.
func DenseRepositories() []string {
	return slices.DeleteFunc(Repositories(), func(name string) bool {
		return name == "mixtral" || name == "qwen3_moe" || name == "gemma4_text-experts" || name == "gpt_oss" ||
			strings.HasPrefix(name, "qwen3_5")
	})
}

// Converted returns a Repository as a GGUF file.
func Converted(t testing.TB, family string) []byte {
	t.Helper()
	return Convert(t, Repository(t, family))
}

// Convert returns the files of a Hugging Face model as a GGUF file.
func Convert(t testing.TB, files map[string][]byte) []byte {
	t.Helper()
	b, err := TryConvert(files)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// TryConvert is like Convert for files that may be refused.
func TryConvert(files map[string][]byte) ([]byte, error) {
	m, err := huggingface.Inspect(huggingface.Files(files))
	if err != nil {
		return nil, err
	}
	f, err := m.Open(func(name string) (*io.SectionReader, error) {
		if files[name] == nil {
			return nil, fs.ErrNotExist
		}
		return io.NewSectionReader(bytes.NewReader(files[name]), 0, int64(len(files[name]))), nil
	})
	if err != nil {
		return nil, err
	}
	var b bytes.Buffer
	err = f.Convert(&b, "", func(int64, int64) error { return nil })
	return b.Bytes(), err
}

// Adapter returns the files that peft saved for a random adapter. See testdata/adapters.py for the names.
func Adapter(t testing.TB, name string) map[string][]byte {
	t.Helper()
	return unzip(t, adapters, name)
}

// An Expectation holds a text, its token IDs, and the logits that transformers computes after them.
type Expectation struct {
	Text   string
	IDs    []int32
	Logits []float32
	// Only an Adapter has the loss of a batch, and that of each of ten training steps on it.
	Loss   float64
	Losses []float64
}

// Expected returns what was recorded with the files of a Repository or an Adapter.
func Expected(t testing.TB, files map[string][]byte) (e Expectation) {
	t.Helper()
	if err := json.Unmarshal(files["expected.json"], &e); err != nil {
		t.Fatal(err)
	}
	return e
}

// MaxDifference returns the largest difference between the elements of two vectors. It is NaN if an element is NaN, or
// if the vectors are empty or differ in length.
func MaxDifference(a, b []float32) (most float64) {
	if len(a) != len(b) || len(a) == 0 {
		return math.NaN()
	}
	for i := range a {
		most = max(most, math.Abs(float64(a[i]-b[i])))
	}
	return most
}

// unzip returns the files in one directory of an archive.
func unzip(t testing.TB, zipped []byte, family string) map[string][]byte {
	t.Helper()
	archive, err := zip.NewReader(bytes.NewReader(zipped), int64(len(zipped)))
	if err != nil {
		t.Fatal(err)
	}
	files := map[string][]byte{}
	for _, f := range archive.File {
		if dir, name := path.Split(f.Name); dir == family+"/" && err == nil {
			files[name], err = fs.ReadFile(archive, f.Name)
		}
	}
	if err != nil || len(files) == 0 {
		t.Fatalf("%s has %d files: %v", family, len(files), err)
	}
	return files
}
