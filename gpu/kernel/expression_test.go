package kernel_test

import (
	"fmt"
	"strings"
	"testing"

	"idlemesh/gpu/kernel"
)

// This command computes x > 0 ? x : slope·x for 8 rows of 16 elements, with a slope for each column.
func ExampleExpr() {
	x, slope := kernel.Load(0, 0), kernel.Load(1, 0)
	c := kernel.Command{Op: kernel.Expression, M: 1, N: 1, K: 8, L: 16, Flags: kernel.Broadcast(1, 2),
		Dst: kernel.Operand{Buffer: 1}, A: kernel.Operand{Buffer: 1}, B: kernel.Operand{Buffer: 2},
		Params: kernel.Constant(0).Combine(kernel.Less, x).Select(x, slope.Mul(x)).Params()}
	fmt.Println(kernel.Check(&c, func(kernel.Buffer) uint64 { return 512 }))
	// Output: {384 1088} <nil>
}

func TestInvalidProgramsAreRejected(t *testing.T) {
	x := kernel.Load(0, 0)
	negated := func(times int) kernel.Expr {
		return x + kernel.Expr(strings.Repeat(string(kernel.Expr("").Apply(kernel.Neg)), times))
	}
	for program, want := range map[kernel.Expr]string{
		negated(39): "", x.Add(x.Add(x.Add(x))): "",
		negated(40): "more than 40 bytes", negated(37) + "\x01": "more than 40 bytes",
		"": "leave one value", x + x: "leave one value", x + "\x00" + x: "after a zero byte",
		x.Add(""): "too few values", x.Select(x, ""): "too few values", "\x03": "too few values",
		x.Add(x.Add(x.Add(x.Add(x)))): "more than 4 values",
		x.Apply(kernel.Clip):          "unknown instruction", x.Apply(257): "unknown instruction",
		x.Combine(0, x): "unknown instruction", kernel.Load(0, 8): "unknown instruction", "\x38": "unknown instruction",
		x.Add(kernel.Load(1, 0)): "B needs", kernel.Constant(1): "A is not used", kernel.Load(0, 4): "A needs 5120 bytes",
	} {
		c := kernel.Command{
			Op: kernel.Expression, M: 1, N: 1, K: 1, L: 256, Dst: at(4, 0), A: at(1, 0), Params: program.Params(),
		}
		if _, err := kernel.Check(&c, size); (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%x: got %v, want %q", program, err, want)
		}
	}
}

func TestExpressionCannotOverwriteWhatOtherElementsRead(t *testing.T) {
	for plane := range 2 {
		c := kernel.Command{Op: kernel.Expression, Flags: kernel.Broadcast(0, 3), M: 1, N: 1, K: 3, L: 2,
			Dst: at(1, 0), A: at(1, 0), Params: kernel.Load(0, plane).Params()}
		if _, err := kernel.Check(&c, size); err == nil {
			t.Errorf("a broadcast operand with %d planes is accepted as Dst", plane+1)
		}
	}
}
