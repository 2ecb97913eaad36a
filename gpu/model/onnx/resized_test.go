package onnx_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestResizedNodeTakesItsSizesFromTheRun(t *testing.T) {
	s, _ := open(t, floatGraph("sizes = Shape x; y = aten.ones sizes shape=[9] resized=[0,0,0]"))
	for _, length := range []int{3, 5, 3} {
		got := floats(t, run(t, s, vector(make([]float32, length)...))[0])
		if !slices.Equal(got, slices.Repeat([]float32{1}, length)) {
			t.Errorf("length %d: got %v", length, got)
		}
	}
	for _, triples := range []string{"[0,0]", "[2,0,0]", "[0,1,0]", "[0,0,1]", "[-1,0,0]"} {
		s, _ := open(t, floatGraph("sizes = Shape x; y = aten.ones sizes shape=[9] resized="+triples))
		if _, err := s.Run(vector(1)); !strings.Contains(fmt.Sprint(err), "attribute resized") {
			t.Errorf("%s: got %v", triples, err)
		}
	}
}
