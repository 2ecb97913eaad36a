package engine

import (
	"strings"
	"testing"

	"idlemesh/gpu/kernel"
)

// The expected texts are those of a release that knows no type 29.
func TestANewerTypeIsRefusedAsByAnOlderNode(t *testing.T) {
	checker := kernel.Checker{Size: func(kernel.Buffer) uint64 { return 1 << 10 }}
	submit := func(cmds []kernel.Command) (kernel.Event, error) {
		_, _, err := checker.List(cmds, kernel.Reference{})
		return 0, err
	}
	dst, a := kernel.Operand{Buffer: 1}, kernel.Operand{Buffer: 2}
	weights := kernel.Operand{Buffer: 3, Type: kernel.MXFP4}
	matmul := kernel.Command{Op: kernel.GemmGGUF, M: 1, N: 4, K: 32, Dst: dst, A: a, B: weights}
	if _, err := submit([]kernel.Command{matmul}); err != nil || indexOfNewerFeature([]kernel.Command{matmul}, 7) >= 0 {
		t.Fatalf("version 7 refuses MXFP4: %v", err)
	}
	for want, cmds := range map[string][]kernel.Command{
		"gemm_gguf: B is not of a type of GGUF": {matmul},
		"add: B has type 29 and must have 0":    {{Op: kernel.Add, M: 1, N: 1, Dst: dst, A: a, B: weights}},
		"add: A has type 255 and must have 0": {
			{Op: kernel.Add, M: 1, N: 1, Dst: dst, A: kernel.Operand{Buffer: 2, Type: 255}, B: a}, matmul,
		},
	} {
		_, err := refuseNewerType(submit, 6, cmds, indexOfNewerFeature(cmds, 6))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestANewerFlagIsRefusedAsByAnOlderNode(t *testing.T) {
	checker := kernel.Checker{Size: func(kernel.Buffer) uint64 { return 1 << 10 }}
	submit := func(cmds []kernel.Command) (kernel.Event, error) {
		_, _, err := checker.List(cmds, kernel.Reference{})
		return 0, err
	}
	for flags, want := range map[uint16]string{kernel.HalfScores | kernel.Causal: "0x20", 0xe0: "0xe0"} {
		cmds := []kernel.Command{{Op: kernel.SDPA, Flags: flags, M: 1, N: 1, K: 1, L: 1}}
		if indexOfNewerFeature(cmds, 7) != 0 || indexOfNewerFeature(cmds, kernel.ArrayVersion) >= 0 {
			t.Errorf("the flags %#x do not need version 9", flags)
		}
		if _, err := refuseNewerFlag(submit, cmds, 0); err == nil || !strings.HasSuffix(err.Error(), "flags "+want) {
			t.Errorf("got %v, want the unknown flags %s", err, want)
		}
	}
}

func TestTheVersionAloneSelectsTheArithmeticOfMatmuls(t *testing.T) {
	for version, want := range map[kernel.Version][3]uint16{
		kernel.ArrayVersion | kernel.WithCustom: {kernel.Unguarded, kernel.Unguarded, kernel.HalfScores},
		kernel.GuardedVersion:                   {},
	} {
		cmds := []kernel.Command{{Op: kernel.GemmHalf}, {Op: kernel.GemmRotated}, {Op: kernel.SDPA, Flags: kernel.HalfScores}}
		selectArithmetic(cmds, version)
		if got := [3]uint16{cmds[0].Flags, cmds[1].Flags, cmds[2].Flags}; got != want {
			t.Errorf("version %d gives the flags %#x, want %#x", version.Number(), got, want)
		}
		cmds[0].Flags = kernel.Unguarded | kernel.TransB
		submit := func(cmds []kernel.Command) (kernel.Event, error) {
			_, _, err := new(kernel.Checker).List(cmds, kernel.Reference{})
			return 0, err
		}
		_, err := refuseNewerFlag(submit, cmds, indexOfNewerFeature(cmds, version))
		if err == nil || !strings.HasSuffix(err.Error(), "unknown flags 0x8") {
			t.Errorf("version %d lets a module choose: %v", version.Number(), err)
		}
	}
}
