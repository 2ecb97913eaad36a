package imagegen

import (
	"encoding/json"
	"math"
	"testing"

	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/onnx"
)

// TestNoiseIsThatOfPyTorch has the values of torch.randn(n, generator=g) for successive n, with g.manual_seed(42).
func TestNoiseIsThatOfPyTorch(t *testing.T) {
	g := newGenerator(42)
	for _, draw := range []struct {
		n           int
		first, last float64
	}{{16, 1.926915, 0.762445}, {1000, 1.642317, 0.624650}, {35, 0.792846, 0.798010}} {
		got := g.normal(draw.n)
		if math.Abs(float64(got[0])-draw.first) > 1e-5 || math.Abs(float64(got[draw.n-1])-draw.last) > 1e-5 {
			t.Errorf("%d values go from %g to %g, want %g to %g", draw.n, got[0], got[draw.n-1], draw.first, draw.last)
		}
	}
}

func TestStepsTextJoinsRuns(t *testing.T) {
	s := Spec{Steps: []int{1, 2, 3, 8, 20, 21}}
	if got, want := s.StepsText(), "1 to 3, 8, 20 to 21"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func FuzzDescription(f *testing.F) {
	files, _ := modeltest.ImageModel(f)
	f.Add(files["idlemesh.json"])
	f.Fuzz(func(t *testing.T, b []byte) {
		var export struct{ Images Description }
		if json.Unmarshal(b, &export) != nil {
			return
		}
		m, err := Open(export.Images, files.Open)
		if err != nil {
			return
		}
		run, err := m.Prepare(m.Default())
		if err != nil || run.Inputs[0].Name != onnx.ScriptInput {
			t.Errorf("an export that opens cannot answer its default request: %v", err)
		}
	})
}
