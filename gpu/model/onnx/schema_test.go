package onnx_test

import (
	"strings"
	"testing"

	"idlemesh/gpu/model/onnx"
)

func TestNodesMustFitTheirSchemas(t *testing.T) {
	for code, want := range map[string]string{
		"SGDStep x x x":                       "needs the bool argument in_place",
		"SGDStep x x in_place=0":              "needs the Tensor argument row",
		"RMSNorm x args=input eps=1":          "needs the float argument eps",
		"RMSNorm x args=weight eps=0.1":       "needs the Tensor argument input",
		"RMSNorm x x args=input|gain eps=0.1": `no tensor argument "gain"`,
	} {
		_, err := onnx.Load(fileOf(floatGraph("y = idlemesh."+code).Model()), nil)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", code, err)
		}
	}
}
