package onnx_test

import (
	"bytes"
	"slices"
	"testing"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/onnx"
)

func TestQuantizedLayersComputeInInt8WithTheSameBits(t *testing.T) {
	const k, n = 132, 80
	const prefix = "q,s,z = DynamicQuantizeLinear x; i = MatMulInteger q w z zeros; f = Cast i to=1; both = Mul s scales; "
	for _, typ := range []onnx.DataType{onnx.Int8, onnx.Uint8} {
		weights := []onnx.Tensor{random("scales", n), random("bias", n),
			{Name: "w", Type: typ, Shape: []int{k, n}, Data: random("w", k*n/4).Data},
			{Name: "zeros", Type: typ, Shape: []int{n}, Data: random("z", n/4).Data}}
		unfused, _ := open(t, floatGraph(prefix+"g = Mul f 1.0; p = Mul g both; y = Add p bias", weights...))
		for _, code := range []string{
			prefix + "p = Mul f both; y = Add bias p",
			"y = com.microsoft.DynamicQuantizeMatMul x w scales zeros bias",
		} {
			for _, version := range []kernel.Version{kernel.BaseVersion, kernel.LatestVersion} {
				d := newDevice(t)
				s, err := load(t, floatGraph(code, weights...)).NewSessionFor(onnx.Target{Kernels: version}, d)
				if err != nil {
					t.Fatal(err)
				}
				for _, x := range []onnx.Tensor{random("a", 2, 5, k), random("b", 2, 5, k), random("c", k)} {
					x.Name = "x"
					if !bytes.Equal(run(t, s, x)[0].Data, run(t, unfused, x)[0].Data) {
						t.Errorf("%v, version %d, shape %v: %s has other bits", typ, version, x.Shape, code)
					}
				}
				inInt8 := slices.ContainsFunc(d.commands, func(c kernel.Command) bool { return c.Op == kernel.GemmAffine })
				tooNew := slices.ContainsFunc(d.commands, func(c kernel.Command) bool { return !version.Has(c.Op) })
				if inInt8 != version.Has(kernel.GemmAffine) || tooNew {
					t.Errorf("%v, version %d: int8 is %v, and a kernel is too new: %v", typ, version, inInt8, tooNew)
				}
			}
		}
	}
}
