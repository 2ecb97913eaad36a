//go:build slow

package main

import (
	"strings"
	"testing"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/lora"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/wasm-examples/trial"
)

// TestFinetune runs the module on a random model, and checks that GGUF and safetensors inputs give the same adapter,
// as a command and as a library.
//
// Slow: It builds and compiles the module, and trains with it.
func TestFinetune(t *testing.T) {
	file, huggingFace := modeltest.Both(t, gguf.F32)
	learn := func(mode string, inputs map[string]string) string {
		inputs["data"] = `{"prompt": "a", "completion": "b abc"}`
		result := trial.Run(t, mode, inputs, "-steps", "5", "-rank", "2")
		if result.Metrics["steps"] != 5 || result.Metrics["tokens"] != 5*4 {
			t.Errorf("metrics %v", result.Metrics)
		}
		return result.Outputs["out/adapter.safetensors"]
	}
	learnt := learn("exe", map[string]string{"model": string(file)})
	if a, err := lora.Read(strings.NewReader(learnt)); err != nil || len(a.Tensors) != 2*14 {
		t.Errorf("it leaves %+v, %v", a, err)
	}
	if learn("c-shared", huggingFace) != learnt {
		t.Error("the safetensors input gives a different adapter")
	}
}
