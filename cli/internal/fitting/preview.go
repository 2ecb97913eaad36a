package fitting

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
)

// These constants bound the time that the dry run of a training job takes. The first sample of a shape is traced,
// which takes much longer than a replay.
const (
	previewSamples = 64
	previewShapes  = 16
	previewSaving  = 4 // A preview runs its samples three times, so it pays only for this many times as many.
)

// A Preview holds the samples that stand for all samples of a long job.
type Preview struct {
	positions []int
	total     int
	others    int // the tasks besides the first, each of which loads and traces the model too
}

// PreviewOf chooses a few samples whose metered work stands for that of all, as evenly spaced quantiles by size. It
// returns nil if all should be metered. For each sample, shapes has the position of the first sample with the same
// shapes, and sizes has the number of elements of each of those first samples.
func PreviewOf(hasState bool, shapes []int, sizes map[int]int) *Preview {
	count := previewSamples
	if len(sizes) > previewShapes {
		count = previewShapes
	}
	if !hasState {
		return nil
	}
	return quantiles(count, shapes, sizes)
}

// PreviewOfScripts chooses the samples to meter for a scripted model, which runs many steps for each sample. It returns
// nil if all should be metered. One sample suffices if all have the same shapes. PreviewOf describes shapes and sizes.
func PreviewOfScripts(shapes []int, sizes map[int]int, tasks int) *Preview {
	count := previewShapes
	if len(sizes) == 1 {
		count = 1
	}
	p := quantiles(count, shapes, sizes)
	if p != nil {
		p.others = max(tasks, 1) - 1
	}
	return p
}

// PreviewAt returns a preview of the samples at some positions.
func PreviewAt(positions ...int) Preview { return Preview{positions: positions} }

// quantiles chooses count samples, evenly spaced by size, with the largest first. It returns nil if the job has so few
// samples that metering only those would save little.
func quantiles(count int, shapes []int, sizes map[int]int) *Preview {
	if len(shapes) <= previewSaving*count {
		return nil
	}
	sorted := slices.SortedFunc(slices.Values(shapes), func(a, b int) int {
		return cmp.Or(cmp.Compare(sizes[a], sizes[b]), cmp.Compare(a, b))
	})
	p := &Preview{total: len(shapes)}
	for i := range count {
		p.positions = append(p.positions, sorted[(2*i+1)*len(sorted)/(2*count)])
	}
	slices.Reverse(p.positions) // The first sample then allocates memory that suits all others.
	return p
}

// Argument returns the argument that makes the runner go through the samples a number of times.
func (p Preview) Argument(passes int) string {
	var fields []string
	for _, position := range slices.Repeat(p.positions, passes) {
		fields = append(fields, strconv.Itoa(position))
	}
	return "-samples=" + strings.Join(fields, ",")
}

// Scale returns a cost of the whole run, given that cost for one pass and for two.
func (p Preview) Scale(once, twice uint64) uint64 {
	perPass := twice - min(once, twice)
	perSample := float64(perPass) / float64(len(p.positions))
	perTask := once - min(perPass, once)
	return once + uint64(perSample*float64(p.total-len(p.positions))) + uint64(p.others)*perTask
}

// An Exchange describes the communication of data-parallel training.
type Exchange struct {
	Steps int
	Bytes uint64 // that each rank sends and receives in a step
	// Step holds a sample of rank 0 and an update, which together make any other rank take one step without a batch.
	Step Preview
}
