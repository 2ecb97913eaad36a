package onnx_test

import (
	"errors"
	"math"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/onnxtest"
)

// The tests in cli/python compare the operators of the domain aten with PyTorch.

func stateOf(t *testing.T, s *onnx.Session) map[string][]float32 {
	state := map[string][]float32{}
	if err := s.State(func(v onnx.Tensor) error {
		state[v.Name] = floats(t, v)
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	return state
}

// TestReplayedStepUsesItsOwnLearningRate minimises w², with x as the hyperparameters.
func TestReplayedStepUsesItsOwnLearningRate(t *testing.T) {
	g := floatGraph(`w = idlemesh.Variable initial; loss = aten.sum w args=self; gradient = aten.mul w 2.0 args=self|other
		y = idlemesh.SGD loss w gradient x`, onnx.FromFloat32("initial", []int{2}, []float32{8, -16}))
	s, d := open(t, g)
	for i, step := range []struct{ rate, loss float32 }{{0.25, -8}, {0.125, -4}, {0, -3}, {0.25, -3}} {
		d.reads = 0
		if loss := floats(t, run(t, s, vector(step.rate, 0, 0))[0]); loss[0] != step.loss || d.reads != 1 {
			t.Errorf("step %d: loss %v with %d reads, want %v with one", i, loss, d.reads, step.loss)
		}
	}
	if w := stateOf(t, s)["w"]; !slices.Equal(w, []float32{1.5, -3}) || !load(t, g).HasState() {
		t.Errorf("w = %v", w)
	}
}

func TestReadingTheStateFreesIntermediateResults(t *testing.T) {
	s, d := open(t, floatGraph("w = idlemesh.Variable 1.0; next = Add w x; y = idlemesh.Assign x w next"))
	for _, want := range []float32{3, 5} {
		run(t, s, vector(2))
		if w := stateOf(t, s)["w"]; w[0] != want || d.used > 1<<10 {
			t.Errorf("w = %v with %d bytes in use, want %v", w, d.used, want)
		}
	}
}

func TestCreateVariablesRunsNoStep(t *testing.T) {
	s, _ := open(t, floatGraph("w = idlemesh.Variable 1.0; next = Add w x; y = idlemesh.Assign x w next"))
	for _, want := range []float32{1, 3} {
		if err := s.CreateVariables(); err != nil {
			t.Fatal(err)
		}
		if w := stateOf(t, s)["w"]; !slices.Equal(w, []float32{want}) {
			t.Errorf("w = %v, want %v", w, want)
		}
		run(t, s, vector(2))
	}
}

func TestReplayedWriteSliceUsesItsOwnStart(t *testing.T) {
	s, _ := open(t, floatGraph(`w = idlemesh.Variable initial; column = Expand x [2,1]
		y = idlemesh.WriteSlice w column x dim=1 args=self|source|start`,
		onnx.FromFloat32("initial", []int{2, 3}, []float32{9, 9, 9, 8, 8, 8})))
	run(t, s, vector(2))
	for _, start := range []float32{-1, 3, float32(math.NaN())} {
		if _, err := s.Run(vector(start)); err == nil || !strings.Contains(err.Error(), "exceed an axis of 3") {
			t.Errorf("start %v: got %v", start, err)
		}
	}
	if got := floats(t, run(t, s, vector(0))[0]); !slices.Equal(got, []float32{0, 9, 2, 0, 8, 2}) {
		t.Errorf("got %v", got)
	}
}

func TestAssignSwapsVariables(t *testing.T) {
	s, _ := open(t, floatGraph("a = idlemesh.Variable 1.0; b = idlemesh.Variable 2.0; y = idlemesh.Assign x a b b a"))
	for range 3 {
		run(t, s, vector(0))
	}
	if state := stateOf(t, s); state["a"][0] != 2 || state["b"][0] != 1 {
		t.Errorf("state after three swaps: %v", state)
	}
}

func TestScratchVariablesAreNotState(t *testing.T) {
	g := floatGraph("a = idlemesh.Variable 1.0; .b = idlemesh.Variable 2.0; y = idlemesh.Assign x a .b")
	s, _ := open(t, g)
	run(t, s, vector(0))
	e, err := load(t, g).Estimate(vector(0))
	if state := stateOf(t, s); len(state) != 1 || state["a"][0] != 2 || e.State != 4 || err != nil {
		t.Errorf("state %v, estimated at %d bytes: %v", state, e.State, err)
	}
}

func TestOnlyVariablesChange(t *testing.T) {
	for code, want := range map[string]string{
		"y = idlemesh.Assign x 1.0 2.0":                         "only a whole variable",
		"y = idlemesh.Variable x":                               "needs a constant",
		"w = idlemesh.Variable 1.0; y = idlemesh.SGD x w x x":   "does not match",
		"w = idlemesh.Variable 1.0; y = idlemesh.AdamW x w w x": "7 hyperparameters",
		"y = aten.as_strided x args=self shape=[2] stride=[3]":  "exceeds",
	} {
		s, _ := open(t, floatGraph(code))
		if _, err := s.Run(vector(1, 2, 3)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", code, err, want)
		}
	}
}

func TestMasksStayOnTheDevice(t *testing.T) {
	s, d := open(t, floatGraph(`positive = aten.gt x 0.0 args=self|other; log = aten.log x args=self
		y = aten.where positive log -7.0 args=condition|self|other`))
	inf, nan := float32(math.Inf(1)), float32(math.NaN())
	y := floats(t, run(t, s, vector(1, 0, -1, inf, -inf, nan))[0])
	if !slices.Equal(y, []float32{0, -7, -7, inf, -7, -7}) || d.reads != 1 {
		t.Errorf("y = %v with %d reads", y, d.reads)
	}
}

func TestRandomNumbersFollowTheSeedAndTheStep(t *testing.T) {
	s, _ := open(t, onnxtest.Graph{
		Inputs: onnxtest.Values(onnx.Int64, "seed"), Outputs: onnxtest.Values(onnx.Float32, "a", "b"),
		Code: "a = aten.rand seed args=seed shape=[4] stream=1; b = aten.rand seed args=seed shape=[4] stream=2",
	})
	var seen [][]float32
	for i, seed := range [][]int64{{1, 1}, {1, 2}, {2, 1}, {1, 1}} {
		for _, y := range run(t, s, onnx.FromInt64("seed", []int{2}, seed)) {
			numbers := floats(t, y)
			repeats := slices.ContainsFunc(seen, func(x []float32) bool { return slices.Equal(x, numbers) })
			if repeats != (i == 3) {
				t.Errorf("run %d: %s = %v after %v", i, y.Name, numbers, seen)
			}
			seen = append(seen, numbers)
		}
	}
}

func TestStepThatWouldNotBeFiniteChangesNothing(t *testing.T) {
	const n = 4096 + 3 // The check sums whole rows and the rest separately.
	g := floatGraph(`w = idlemesh.Variable initial; loss = aten.sum x args=self shape=[1]
		checked = idlemesh.RequireFinite loss x memory=0; new = idlemesh.SGDStep w x rate in_place=1
		y = idlemesh.Assign checked w new`,
		onnx.FromFloat32("initial", []int{n}, make([]float32, n)), onnx.FromFloat32("rate", []int{3}, []float32{1, 0, 0}))
	s, d := open(t, g)
	gradient := func(at int, value float32) onnx.Tensor {
		x := make([]float32, n)
		x[at] = value
		return vector(x...)
	}
	for range 2 {
		d.reads = 0
		if loss := floats(t, run(t, s, gradient(0, 2))[0]); loss[0] != 2 || d.reads != 1 {
			t.Errorf("loss %v with %d reads, want 2 with one", loss, d.reads)
		}
	}
	for _, at := range []int{0, n - 1} {
		for _, value := range []float32{float32(math.NaN()), float32(math.Inf(-1)), 1e20} {
			_, err := s.Run(gradient(at, value))
			if !errors.Is(err, onnx.ErrNotFinite) || !s.IsConsistent() {
				t.Errorf("%v at %d: %v, consistent: %v", value, at, err, s.IsConsistent())
			}
		}
	}
	if w := stateOf(t, s)["w"]; w[0] != -4 || w[n-1] != 0 {
		t.Errorf("the weights are %v and %v, want -4 and 0", w[0], w[n-1])
	}
}

func TestOldValueSurvivesAnUpdate(t *testing.T) {
	for _, code := range []string{
		"old = idlemesh.Detach w; new = idlemesh.SGDStep w old x in_place=1",
		"old = Identity w; new = idlemesh.SGDStep w w x in_place=0",
	} {
		s, _ := open(t, floatGraph("w = idlemesh.Variable 8.0; "+code+"; step = Sub old new; y = idlemesh.Assign step w new"))
		for _, want := range []float32{4, 2, 1} {
			if y := floats(t, run(t, s, vector(0.5, 0, 0))[0]); y[0] != want {
				t.Errorf("%s: the weight moved by %v, want %v", code, y, want)
			}
		}
	}
}

func TestValueThatIsReadAfterAChangeDoesNotRepeatIt(t *testing.T) {
	s, _ := open(t, floatGraph(`w = idlemesh.Variable 0.0; next = Add w 1.0; alpha = idlemesh.Assign x w next
		y = aten.add x x alpha args=self|other|alpha`))
	for _, x := range []float32{2, 3, 4} {
		run(t, s, vector(x))
	}
	if w := stateOf(t, s)["w"]; w[0] != 3 {
		t.Errorf("three runs have counted to %v", w)
	}
}
