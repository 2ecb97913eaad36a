package main

import (
	"strings"
	"testing"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/lora"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/wasm-examples/trial"
)

// TestFinetune runs the example as a module, on a model that knows nothing yet. What is learnt
// does not depend on how the model came.
func TestFinetune(t *testing.T) {
	file, folder := modeltest.Both(t, gguf.F32)
	learn := func(inputs map[string]string) string {
		inputs["data"] = `{"prompt": "a", "completion": "b abc"}`
		left := trial.Run(t, "exe", inputs, "-steps", "5", "-rank", "2")
		if left.Metrics["steps"] != 5 || left.Metrics["tokens"] != 5*4 {
			t.Errorf("metrics %v", left.Metrics)
		}
		return left.Outputs["out/adapter.safetensors"]
	}
	learnt := learn(map[string]string{"model": string(file)})
	if a, err := lora.Read(strings.NewReader(learnt)); err != nil || len(a.Tensors) != 2*14 {
		t.Errorf("it leaves %+v, %v", a, err)
	}
	if learn(folder) != learnt {
		t.Error("from safetensors it learns something else")
	}
}
