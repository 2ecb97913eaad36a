package catalogue

import (
	"errors"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/onnxtest"
	"idlemesh/gpu/model/pipeline"
	"idlemesh/mesh/identity"
)

// shift returns a graph that adds weights from a file of external data.
func shift(external string) onnxtest.Graph {
	return onnxtest.Graph{
		Inputs:  []onnx.Info{{Name: "x", Type: onnx.Float32, Shape: []int{-1, 2}}},
		Outputs: onnxtest.Values(onnx.Float32, "y"),
		Weights: []onnx.Tensor{onnx.FromFloat32("w", []int{2}, []float32{1, 2})},
		Code:    "y = Add x w", External: external,
	}
}

func describe(t *testing.T, source string) (Entry, error) {
	t.Helper()
	root, graph, ok, err := LocatePipeline(source)
	if err != nil || !ok {
		t.Fatalf("%s is not a pipeline: %v", source, err)
	}
	return DescribePipeline(t.Context(), root, pipeline.Options{Graph: graph}, quiet)
}

func TestFetchTakesOnlyTheFilesThatAModelOpens(t *testing.T) {
	files, g := modeltest.Pipeline(t, "bert"), shift("weights.bin")
	files["onnx/model.onnx"], files["onnx/model_int8.onnx"] = g.Model(), g.Model()
	files["onnx/weights.bin"] = g.ExternalData()
	exported := maps.Clone(files)
	delete(exported, "model.safetensors")
	for _, c := range []struct {
		files              modeltest.Files
		source, name, used string
		task               pipeline.Task
	}{
		{files, "hf:o/r", "r", "config.json tokenizer.json model.safetensors", pipeline.Embedding},
		{files, "hf:o/r/model_int8.onnx", "r_int8", "onnx/model_int8.onnx onnx/weights.bin", pipeline.Tensors},
		{exported, "hf:o/r", "r", "onnx/model.onnx onnx/weights.bin", pipeline.Tensors},
		{modeltest.Pipeline(t, "whisper"), "hf:o/r", "r",
			"config.json generation_config.json tokenizer.json model.safetensors", pipeline.Transcription},
	} {
		h := newFakeHub(t, c.files)
		path, _, err := h.Fetch(t.Context(), c.source)
		if err != nil {
			t.Fatal(err)
		}
		e, err := describe(t, path)
		var used []string
		for _, f := range e.Files {
			used = append(used, f.Name)
		}
		// Choosing the model takes config.json, even if the model does not use it.
		fetched := slices.DeleteFunc(h.requested(""), func(r string) bool { return strings.HasPrefix(r, "config") })
		if err != nil || strings.Join(used, " ") != c.used || len(fetched) > len(used) ||
			e.Name != c.name || e.Task() != c.task || e.Memory == 0 {
			t.Errorf("%s: fetched %q for %+v, %v", c.source, fetched, e, err)
		}
		key, _ := identity.New()
		cat := Catalogue{Home: t.TempDir(), Key: key}
		errPut := cat.Put(e)
		if stored, err := cat.Get(c.name); !reflect.DeepEqual(stored, e) {
			t.Errorf("stored %+v, but read %+v, %v", e, stored, errors.Join(errPut, err))
		}
	}
}

func TestFetchAsksForAChoiceOfGraphs(t *testing.T) {
	h := newFakeHub(t, map[string][]byte{"encoder.onnx": nil, "decoder.onnx": nil})
	for _, source := range []string{"hf:o/r", "hf:o/r/other.onnx", "hf:o/r:Q8_0"} {
		if _, _, err := h.Fetch(t.Context(), source); !errors.Is(err, ErrNotFound) ||
			!strings.Contains(err.Error(), "decoder.onnx, encoder.onnx") {
			t.Errorf("%s: got %v", source, err)
		}
	}
	h.Mix = "Q8_0"
	if _, _, err := h.Fetch(t.Context(), "hf:o/r/encoder.onnx"); !errors.Is(err, gguf.ErrFormat) ||
		len(h.requested("")) > 0 {
		t.Errorf("got %v, want a refusal to quantise before the download", err)
	}
}

func TestModelCannotNameAPrivateFile(t *testing.T) {
	cache := t.TempDir()
	dir := filepath.Join(cache, "snapshots", "commit")
	write := func(path string, b []byte) {
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, b, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range []string{"secret", "blobs/0123", "snapshots/commit/.hidden"} {
		write(filepath.Join(cache, name), shift("").ExternalData())
	}
	links := map[string]string{"away": "../../secret", "cached": "../../blobs/0123", "shown": ".hidden"}
	for link, target := range links {
		if err := os.Symlink(target, filepath.Join(dir, link)); err != nil {
			t.Fatal(err)
		}
	}
	for location, want := range map[string]string{
		"../../secret": "outside", ".hidden": "hidden", "away": "is a link", "shown": "is a link", "cached": "",
	} {
		write(filepath.Join(dir, "model.onnx"), shift(location).Model())
		if _, err := describe(t, dir); (err == nil) != (want == "") ||
			err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", location, err, want)
		}
	}
}
