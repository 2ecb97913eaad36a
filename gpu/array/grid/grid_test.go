package grid_test

import (
	"fmt"
	"math"
	"testing"

	"idlemesh/gpu/array/grid"
)

func Example() {
	u := grid.Of([]float32{1, 2, 3, 4, 5, 6}, 2, 3)
	fmt.Println(u.Height(), u.Width(), u.At(1, 0), u.Contains(0, 3))
	fmt.Println(u.Clamped(-1, 7), u.Wrapped(-1, 3), u.Or(0, 3, -1), u.Or(1, 2, -1))
	// Output:
	// 2 3 4 false
	// 3 4 -1 6
}

func TestMistakesPanic(t *testing.T) {
	cells := make([]byte, 6)
	u := grid.Of[byte, int32](cells, 2, 3)
	for name, mistake := range map[string]func(){
		"a column of the next row":  func() { u.At(0, 3) },
		"a column of the row above": func() { u.At(1, -1) },
		"a row whose index wraps":   func() { u.At(math.MaxUint32/3+1, 0) },
		"the least row":             func() { u.At(math.MinInt32, 0) },
		"two periods":               func() { u.Wrapped(0, 6) },
		"an empty grid":             func() { grid.Of(cells[:0], 0, 3).Clamped(0, 0) },
		"too few rows":              func() { grid.Of(cells, 1, 3) },
		"negative sizes":            func() { grid.Of(cells, -2, -3) },
		"sizes whose product wraps": func() { grid.Of(cells[:0], 1<<32, 1<<32) },
	} {
		t.Run(name, func(t *testing.T) {
			defer func() {
				if recover() == nil {
					t.Error("it does not panic")
				}
			}()
			mistake()
		})
	}
}
