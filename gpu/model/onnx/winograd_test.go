package onnx_test

import (
	"errors"
	"math"
	"slices"
	"testing"

	"idlemesh/gpu/kernel"
)

func isWinograd(c kernel.Command) bool {
	return c.Op == kernel.WinogradInput || c.Op == kernel.WinogradOutput
}

// An oldDevice refuses the Winograd kernels, as a node from before table version 4 does.
type oldDevice struct {
	*device
	refusals int
}

func (d *oldDevice) Submit(list []kernel.Command) (kernel.Event, error) {
	if slices.ContainsFunc(list, isWinograd) {
		d.refusals++
		return 0, errors.New("device refused: submit: command 0: invalid kernel command: no kernel has number 12")
	}
	return d.device.Submit(list)
}

func TestWinogradAgreesWithDirectConvolution(t *testing.T) {
	for name, tc := range map[string]struct {
		code     string
		shape    []int
		winograd bool
	}{
		"padded":          {"c = Conv x w b pads=[1,1,1,1]; y = Relu c", []int{1, 32, 14, 15}, true},
		"uneven padding":  {"y = Conv x w pads=[0,2,1,0]", []int{3, 32, 11, 9}, true},
		"SiLU":            {"c = Conv x w b; s = Sigmoid c; y = Mul c s", []int{1, 32, 18, 18}, true},
		"in parts":        {"y = Conv x w b", []int{2, 32, 62, 66}, true},
		"too few tiles":   {"y = Conv x w b pads=[1,1,1,1]", []int{1, 32, 7, 7}, false},
		"a stride of two": {"y = Conv x w b strides=[2,2]", []int{1, 32, 40, 40}, false},
	} {
		t.Run(name, func(t *testing.T) {
			g, x := floatGraph(tc.code, random("w", 40, 32, 3, 3), random("b", 40)), random("x", tc.shape...)
			old := &oldDevice{device: newDevice(t)}
			direct, err := load(t, g).NewSession(old)
			if err != nil {
				t.Fatal(err)
			}
			s, d := open(t, g)
			for range 2 { // The second run is a replay.
				got, want := floats(t, run(t, s, x)[0]), floats(t, run(t, direct, x)[0])
				for i := range want {
					if !(math.Abs(float64(got[i]-want[i])) < 2e-3) { // The outputs have a standard deviation of 17.
						t.Fatalf("element %d is %v, want %v", i, got[i], want[i])
					}
				}
			}
			if used := slices.ContainsFunc(d.commands, isWinograd); used != tc.winograd || old.refusals > 1 {
				t.Errorf("Winograd used: %v, want %v; the old node refused %d lists", used, tc.winograd, old.refusals)
			}
			s.Close()
			if d.live != 0 {
				t.Errorf("%d buffers remain after Close", d.live)
			}
		})
	}
}
