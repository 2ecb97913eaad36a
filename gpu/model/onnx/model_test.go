package onnx_test

import (
	"bytes"
	"errors"
	"runtime"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/onnxtest"
)

func sampleGraph() onnxtest.Graph {
	g := floatGraph("m = MatMul x w; c = Cast 1 to=9; y = If c then_branch=b else_branch=b", random("w", 9, 9))
	g.Subgraphs = map[string]onnxtest.Graph{
		"b": {Outputs: onnxtest.Values(onnx.Float32, "r"), Code: "r = LeakyRelu m alpha=0.5"},
	}
	return g
}

func TestEveryTruncationIsRejected(t *testing.T) {
	file := sampleGraph().Model()
	for n := range file {
		if _, err := onnx.Load(fileOf(file[:n]), nil); err == nil || !strings.Contains(err.Error(), "truncated") {
			t.Fatalf("Load of %d of %d bytes: %v", n, len(file), err)
		}
	}
}

func TestHostileFilesAreRejectedInBoundedMemory(t *testing.T) {
	message, varint := onnxtest.Message, onnxtest.Varint
	model := func(graph ...[]byte) []byte { return slices.Concat(message(7, graph...), message(8, varint(2, 18))) }
	weight := func(typ onnx.DataType, shape ...int) []byte {
		return floatGraph("y = Neg w", onnx.Tensor{Name: "w", Type: typ, Shape: shape, Data: []byte{1}}).Model()
	}
	external := func(location string) []byte {
		g := floatGraph("y = Neg w", random("w", 4))
		g.External = location
		return g.Model()
	}
	nested, captures := []byte{}, floatGraph("y = If x then_branch=b else_branch=b")
	for range 1000 {
		nested = message(1, message(5, message(6, nested)))
	}
	captures.Subgraphs = map[string]onnxtest.Graph{"b": {Outputs: onnxtest.Values(onnx.Float32, "y")}}
	branch := message(1, message(2), message(5, message(1, []byte("body")), message(6)))
	for _, c := range []struct {
		want string
		file []byte
	}{
		{"cycle through value", floatGraph("a = Add x y; b = Neg a; y = Neg b").Model()},
		{"cycle through value", floatGraph("y = Add x y").Model()},
		{"cycle through value", captures.Model()},
		{`"z" is used but never defined`, floatGraph("y = Neg z").Model()},
		{`"y" is defined twice`, floatGraph("y = Neg x; y = Abs x").Model()},
		{"has no outputs", model(message(1))},
		{"nested more than", model(nested)},
		{"more than 1024 subgraphs", model(bytes.Repeat(branch, 2000))},
		{"more than 128 MiB", model(bytes.Repeat(message(1), 1<<20))},
		{"more than 128 MiB", model(message(5, message(7, make([]byte, 6<<20))))},
		{"needs 1152921504606846976 bytes", slices.Concat([]byte{7<<3 | 2}, varint(1, 1<<60)[1:])},
		{"needs 4000000000 bytes, but has 1", weight(onnx.Float32, 1000, 1000, 1000)},
		{"more than 2^31-1 elements", weight(onnx.Int8, 1<<32, 1<<32)},
		{"more than 2^31-1 elements", weight(onnx.Int8, 0, 1<<30, 1<<30)},
		{"negative dimension", weight(onnx.Int8, -1, -1)},
		{"at most 32", weight(onnx.Int8, slices.Repeat([]int{1}, 33)...)},
		{"string tensors are not supported", weight(8)},
		{"outside the model's directory", external("../secret")},
		{"outside the model's directory", external("/secret")},
		{"outside the model's directory", external(`a\..\..\secret`)},
		{`"short" is truncated`, external("short")},
		{"invalid protobuf field", []byte("version https://git-lfs")},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := onnx.Load(fileOf(c.file), func(string) (onnx.File, error) { return fileOf(make([]byte, 15)), nil })
		runtime.ReadMemStats(&after)
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("Load = %v, want %q", err, c.want)
		}
		if allocated := after.TotalAlloc - before.TotalAlloc; allocated > 320<<20 { // This includes garbage.
			t.Errorf("%q: Load allocated %d MiB", c.want, allocated>>20)
		}
	}
}

func TestHostileGraphsFailCleanly(t *testing.T) {
	for code, want := range map[string]string{
		"y = Expand x [1000000,1000000,1]":              "more than 2^31-1 elements",
		"r = Range 0 2000000000 1; y = Cast r to=1":     "exceeds 512 MiB",
		"e = Expand x [30000,30000]; y = MatMul e e":    "quota",
		"y = Transpose x perm=[0,0]":                    "not a permutation",
		"y = Gather x 5":                                "index 5 is out of range",
		"y = Add x":                                     "input 1 must be a tensor",
		"y = SpaceToDepth x blocksize=0":                `SpaceToDepth node "y"`,
		"y = If x":                                      "inconsistent inputs or attributes",
		"y = SequenceEmpty":                             "not a sequence",
		"y = Foo x; a = Bar x; b = Bar x; c = Neg x":    "unsupported operators: Bar, Foo",
		"s = SequenceEmpty; y = Where s s s; z = Abs x": "input 0 must be a tensor",
	} {
		s, err := load(t, floatGraph(code)).NewSession(newDevice(t))
		if err == nil {
			_, err = s.Run(vector(1))
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: error = %v, want %q", code, err, want)
		}
	}
}

func TestUnsortedNodesRun(t *testing.T) {
	s, _ := open(t, floatGraph("y = Add a b; b = Mul a a; a = Neg x"))
	if have := floats(t, run(t, s, vector(3))[0]); have[0] != 6 {
		t.Errorf("Run = %v, want 6", have)
	}
}

func TestCheckListsEveryProblem(t *testing.T) {
	g := floatGraph("y = Foo a b c")
	g.Inputs = []onnx.Info{{Name: "a", Type: onnx.Float32, Shape: []int{-1, 3}}, {Name: "b", Type: onnx.Int64},
		{Name: "c", Type: onnx.Bool, Shape: []int{}}}
	err := load(t, g).Check(random("a", 2, 4), random("b", 1), random("b", 1), random("d"))
	const want = `unsupported operators: Foo
input "a" is float32[2,4], but the model takes float32[n,3]
input "b" is float32[1], but the model takes int64
input "b" is given twice
the model has no input "d"
input "c" is missing; the model takes bool[]`
	if err == nil || err.Error() != want {
		t.Errorf("Check = %v\nwant %s", err, want)
	}
}

func FuzzLoad(f *testing.F) {
	g := sampleGraph()
	f.Add(g.Model())
	g.External = "weights.bin"
	f.Add(g.Model())
	f.Fuzz(func(t *testing.T, file []byte) {
		m, err := onnx.Load(fileOf(file), func(string) (onnx.File, error) { return fileOf(file), nil })
		if err == nil {
			err = m.Check()
		}
		if _, ok := errors.AsType[runtime.Error](err); ok {
			t.Fatal(err)
		}
	})
}
