package onnx_test

import (
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/onnxtest"
)

// scripted returns a model whose graph 0 stores its data, and whose graph 1 runs some code that makes y from that
// variable v and from its data x.
func scripted(code string, weights ...onnx.Tensor) onnxtest.Graph {
	result := onnxtest.Values(onnx.Float32, "y")
	return onnxtest.Graph{
		Inputs:  slices.Concat(onnxtest.Values(onnx.Int64, onnx.ScriptInput), onnxtest.Values(onnx.Float32, onnx.DataInput)),
		Outputs: onnxtest.Values(onnx.Float32, "result"), Weights: weights,
		Code: `v = idlemesh.Variable 0.0; x = Identity idlemesh.data; shape = Shape idlemesh.script
			graph = Gather shape 0; stores = Equal graph 0; result = If stores then_branch=store else_branch=compute`,
		Subgraphs: map[string]onnxtest.Graph{
			"store":   {Outputs: result, Code: "y = idlemesh.Assign 0.0 v x"},
			"compute": {Outputs: result, Code: code},
		},
	}
}

func scriptInputs(data []float32, steps ...onnx.Step) []onnx.Tensor {
	return []onnx.Tensor{onnx.EncodeScript(steps), onnx.FromFloat32(onnx.DataInput, []int{len(data)}, data)}
}

func stepOn(graph, start int) onnx.Step {
	return onnx.Step{Graph: graph, Data: []onnx.Range{{Start: start, Length: 1}}}
}

func TestScriptCarriesVariablesFromStepToStep(t *testing.T) {
	g := scripted("p = Mul v x; y = idlemesh.Assign p v p")
	s, _ := open(t, g)
	inputs := scriptInputs([]float32{2, 3, 5}, stepOn(0, 2), stepOn(1, 0), stepOn(1, 1), stepOn(1, 0))
	x, err := s.Start(inputs...)
	for done := 0; err == nil && done < 3; done++ {
		var outputs []onnx.Tensor
		if outputs, err = x.Step(); outputs != nil || x.Done() {
			t.Fatalf("step %d has ended the run with %v", done, outputs)
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	// This abandons the first run, of which the second must see nothing.
	if got := floats(t, run(t, s, inputs...)[0]); got[0] != 60 || load(t, g).HasState() {
		t.Errorf("got %v, want 60 from a model without state", got)
	}
}

func TestDoneOutputEndsTheRunButNotItsEstimate(t *testing.T) {
	g := scripted("p = Mul v x; y = idlemesh.Assign p v p")
	g.Code += "; idlemesh.done = Identity x"
	g.Outputs = onnxtest.Values(onnx.Float32, "result", onnx.DoneOutput)
	s, _ := open(t, g)
	var estimates []onnx.Estimate
	for want, data := range map[float32][]float32{30: {2, 3, 5}, 2: {2, 1, 5}} {
		inputs := scriptInputs(data, stepOn(0, 0), stepOn(1, 1), stepOn(1, 2))
		if got := floats(t, run(t, s, inputs...)[0]); got[0] != want {
			t.Errorf("%v: got %v, want %v", data, got, want)
		}
		e, err := load(t, g).Estimate(inputs...)
		if err != nil {
			t.Fatal(err)
		}
		estimates = append(estimates, e)
	}
	if estimates[0] != estimates[1] {
		t.Errorf("the estimates differ: %v", estimates)
	}
}

func TestDecodingTransposesWeightsWithoutOtherBitsOrMoreMemory(t *testing.T) {
	g := scripted("a = Mul rows v; y = Gemm a w transB=1", random("rows", 5, 500), random("w", 128, 500))
	inputs := scriptInputs([]float32{2}, stepOn(0, 0), stepOn(1, 0), onnx.Step{Graph: 1, Unload: true}, stepOn(1, 0))
	plain, plainDevice := open(t, g)
	g.Code += "; idlemesh.done = Identity x"
	g.Outputs = onnxtest.Values(onnx.Float32, "result", onnx.DoneOutput)
	s, d := open(t, g)
	if !slices.Equal(run(t, s, inputs...)[0].Data, run(t, plain, inputs...)[0].Data) {
		t.Error("the results differ")
	}
	if d.used > plainDevice.used+1<<10 {
		t.Errorf("%d bytes are in use instead of %d", d.used, plainDevice.used)
	}
}

func TestUnloadingFreesWeightsAndChangesNoResult(t *testing.T) {
	const elements = 1 << 22
	s, d := open(t, scripted("p = Mul w v; y = ReduceSum p", random("w", elements)))
	unloading := stepOn(0, 0)
	unloading.Unload = true
	want := floats(t, run(t, s, scriptInputs([]float32{2}, stepOn(0, 0), stepOn(1, 0))...)[0])
	run(t, s, scriptInputs([]float32{2}, unloading)...)
	if d.used >= 2*elements {
		t.Errorf("%d bytes remain on the device", d.used)
	}
	if got := floats(t, run(t, s, scriptInputs([]float32{2}, unloading, stepOn(1, 0))...)[0]); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestScriptsMemoryFollowsItsPeakWhenTensorsGrow(t *testing.T) {
	// The tensors come in pairs of 64, 128 and 256 MiB.
	g := scripted(`half = Expand v [8388608]; a = Concat half half axis=0; b = Mul a a; c = Concat a b axis=0
		d = Mul c c; e = Concat c d axis=0; f = Mul e e; sum = Add e f; y = ReduceSum sum`)
	e, err := load(t, g).Estimate(scriptInputs([]float32{1}, stepOn(0, 0), stepOn(1, 0))...)
	if got := e.Memory >> 20; err != nil || got > 2*256+16 {
		t.Errorf("got %d MiB: %v", got, err)
	}
}

func TestInvalidScriptsAreRefused(t *testing.T) {
	s, _ := open(t, scripted("y = Mul v x"))
	for want, words := range map[string][]int64{
		"between 1 and":            {},
		"step 2 of the script is":  {0, 0, 0, 1, 0},
		"is truncated":             {0, 0, math.MaxInt64},
		"invalid graph":            {1 << 40, 0, 0},
		"or flag":                  {0, 2, 0},
		"reads more than the data": {0, 0, 1, 1, 2},
		"step 1 of the script re":  {0, 0, 1, math.MaxInt64, math.MaxInt64},
	} {
		inputs := scriptInputs([]float32{1, 2})
		inputs[0] = onnx.FromInt64(onnx.ScriptInput, []int{len(words)}, words)
		if _, err := s.Run(inputs...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v: got %v, want %q", words, err, want)
		}
	}
}

func FuzzDecodeScript(f *testing.F) {
	f.Add(onnx.EncodeScript([]onnx.Step{stepOn(1, 2), {Unload: true}}).Data)
	f.Fuzz(func(t *testing.T, b []byte) {
		const length = 100
		script := onnx.Tensor{Name: onnx.ScriptInput, Type: onnx.Int64, Shape: []int{len(b) / 8}, Data: b[:len(b)&^7]}
		steps, err := onnx.DecodeScript(script, length)
		if err != nil {
			return
		}
		for _, s := range steps {
			if slices.ContainsFunc(s.Data, func(r onnx.Range) bool { return r.Start < 0 || r.Start+r.Length > length }) {
				t.Errorf("%v exceeds the data", s)
			}
		}
		if !reflect.DeepEqual(onnx.EncodeScript(steps), script) {
			t.Errorf("%v has another encoding", steps)
		}
	})
}
