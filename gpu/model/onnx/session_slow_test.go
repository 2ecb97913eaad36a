//go:build slow

package onnx_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/onnxtest"
)

// randomCode returns a graph of views, copies and elementwise operators over tensors of shape [4,4,4], whose values
// have several readers.
func randomCode(r *rand.Rand) string {
	code := "v0 = Identity x;"
	for i := 1; i <= 12; i++ {
		a, b, axis := fmt.Sprint("v", r.IntN(i)), fmt.Sprint("v", i-1), r.IntN(3)
		perm := strings.ReplaceAll(fmt.Sprint(r.Perm(3)), " ", ",")
		forms := []string{
			"Y = Add A B", "Y = Sub B A", "Y = Max A B", "Y = Neg B", "Y = Abs A", "Y = Transpose B perm=" + perm,
			"T = Sign A; Y = Mul B T",
			"T = Sign A; U = Sign B; Y = MatMul T U",
			"T = Slice B [1] [2] [AXIS]; Y = Add A T",
			"T = Slice B [2] [3] [AXIS]; Y = Expand T [4,4,4]",
			"T = Concat A B axis=AXIS; Y = Slice T [1] [9] [AXIS] [2]",
			"Y = Slice B [-1] [-9] [AXIS] [-1]",
			"Y = Gather B [3,0,0,1] axis=AXIS",
			"T = ReduceMax A [AXIS]; Y = Sub B T",
			"T = Reshape B [2,8,4]; U = Transpose T perm=" + perm + "; Y = Reshape U [4,4,4]",
			"T = Less A B; Y = Where T A B",
		}
		code += strings.NewReplacer("AXIS", fmt.Sprint(axis), " A ", " "+a+" ", " A;", " "+a+";", " B", " "+b,
			" T ", fmt.Sprintf(" t%d ", i), " T;", fmt.Sprintf(" t%d;", i), " U", fmt.Sprint(" u", i),
			" Y", fmt.Sprint(" v", i)).Replace(" " + strings.ReplaceAll(forms[r.IntN(len(forms))], " ", "  ") + ";")
	}
	return code + "y = Add v12 v6"
}

// Floats run on the device, where buffers are overwritten and reused. Integers run in plain Go, and must agree.
//
// Slow: This campaign runs each random graph on the device and on the host.
func TestRandomGraphsAgreeOnDeviceAndHost(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 300 {
		g := floatGraph(randomCode(r))
		onDevice, _ := open(t, g)
		g.Inputs, g.Outputs = onnxtest.Values(onnx.Int64, "x"), onnxtest.Values(onnx.Int64, "y")
		onHost, _ := open(t, g)
		for range 2 {
			elements := make([]int64, 64)
			for i := range elements {
				elements[i] = r.Int64N(19) - 9
			}
			x := onnx.FromInt64("x", []int{4, 4, 4}, elements)
			have, want := run(t, onDevice, onnx.FromFloat32("x", x.Shape, floats(t, x))), run(t, onHost, x)
			if !slices.Equal(floats(t, have[0]), floats(t, want[0])) {
				t.Fatalf("%s\ngave %v, want %v", g.Code, floats(t, have[0]), floats(t, want[0]))
			}
		}
	}
}
