package fitting

import (
	"slices"
	"strings"
	"testing"
)

func TestPreviewKeepsTheSharesOfTheShapes(t *testing.T) {
	// Every fourth sample is large, which evenly spaced positions would miss or hit every time.
	shapes, sizes := slices.Repeat([]int{0, 0, 0, 3}, 256), map[int]int{0: 10, 3: 99}
	p := PreviewOf(true, shapes, sizes)
	want := "-samples=" + strings.Repeat("3,", 16) + strings.Repeat("0,", 47) + "0"
	if got := p.Argument(1); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	const fixed, pass = 1000, 16*99 + 48*10
	if got, want := p.Scale(fixed+pass, fixed+2*pass), uint64(fixed+256*(99+3*10)); got != want {
		t.Errorf("the cost is %d, want %d", got, want)
	}
	if PreviewOf(true, shapes[:256], sizes) != nil || PreviewOf(false, shapes, sizes) != nil {
		t.Error("a short run or an inference job is not metered whole")
	}
}

func TestPreviewOfEqualScriptsCountsTheStartOfEachTask(t *testing.T) {
	p := PreviewOfScripts(make([]int, 40), map[int]int{0: 10}, 3)
	const start, image = 1000, 70
	if got, want := p.Scale(start+image, start+2*image), uint64(3*start+40*image); got != want {
		t.Errorf("the cost is %d, want %d", got, want)
	}
}
