package device

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"idlemesh/gpu/device/internal/workload"
	"idlemesh/gpu/kernel"
)

// leastWorkloadFLOPS is the speed of float32 matmuls below which the workloads would take many minutes.
const leastWorkloadFLOPS = 1e12

// selectWorkloads returns the workloads that suit a device, and the reason for leaving out each of the others.
func selectWorkloads(onCPU bool, flops, memory uint64) (suited []*workload.Workload, skipped []kernel.SkippedWorkload) {
	for _, w := range workload.All() {
		var reason string
		switch {
		case onCPU:
			reason = "the device is not a GPU"
		case flops < leastWorkloadFLOPS:
			reason = fmt.Sprintf("it needs matmuls of %.0f GFLOP/s, and the device reaches %d",
				leastWorkloadFLOPS/1e9, flops/1e9)
		case w.Bytes() > memory:
			reason = fmt.Sprintf("it needs %d MiB of memory, and the device offers %d", (w.Bytes()-1)>>20+1, memory>>20)
		default:
			suited = append(suited, w)
			continue
		}
		skipped = append(skipped, kernel.SkippedWorkload{Name: w.Name, Reason: reason})
	}
	return suited, skipped
}

// compareWithEstimates times workloads, beside their estimates if the device has any.
func (d *Device) compareWithEstimates(
	ctx context.Context, all []*workload.Workload, report func(Step),
) (ratios []kernel.Ratio, err error) {
	if report == nil {
		report = func(Step) {}
	}
	for i, w := range all {
		took, err := d.timeWorkload(ctx, w, func() { report(Step{Done: i, Total: len(all), Name: w.Name}) })
		if err != nil {
			return nil, fmt.Errorf("measure %s: %w", w.Name, err)
		}
		flop := float64(w.FLOP())
		r := kernel.Ratio{Name: w.Name, Unit: "FLOP", Speed: uint64(flop / took.Seconds()), BaselineName: "estimate"}
		if seconds := w.EstimatedSeconds(d.Info().Model); seconds > 0 && d.Info().Backend == "cuda" {
			r.Baseline = uint64(flop / seconds)
		}
		ratios = append(ratios, r)
	}
	return ratios, nil
}

// timeWorkload returns the median time of a workload. It does not count the first two runs, which compile the kernels
// and build a CUDA graph.
func (d *Device) timeWorkload(ctx context.Context, w *workload.Workload, progress func()) (time.Duration, error) {
	const warmUps, runs = 2, 3
	handles := []kernel.Buffer{0}
	for _, size := range w.Sizes {
		h, err := d.b.Alloc(size)
		if err != nil {
			return 0, err
		}
		defer d.b.Free(h)
		handles = append(handles, h)
	}
	if err := d.b.Launch(ctx.Done(), withHandles(w.Setup, handles)); err != nil {
		return 0, err
	}
	cmds := withHandles(w.Commands, handles)
	var times []time.Duration
	for range warmUps + runs {
		progress()
		took, err := d.timeLaunch(ctx, cmds)
		if err != nil {
			return 0, err
		}
		times = append(times, max(took, time.Microsecond))
	}
	slices.Sort(times[warmUps:])
	return times[warmUps+runs/2], nil
}

// timeLaunch runs cmds, and returns their time by the device's events, or else by the host's clock.
func (d *Device) timeLaunch(ctx context.Context, cmds []kernel.Command) (time.Duration, error) {
	began := time.Now()
	b, isAsync := d.b.(asyncBackend)
	if !isAsync || ctx.Err() != nil {
		err := d.b.Launch(ctx.Done(), cmds)
		return time.Since(began), err
	}
	wait, err := b.Enqueue(cmds)
	if err != nil {
		return 0, err
	}
	took, err := wait()
	return cmp.Or(took, time.Since(began)), err
}

// withHandles returns a copy of cmds in which each buffer's number is replaced by its handle.
func withHandles(cmds []kernel.Command, handles []kernel.Buffer) []kernel.Command {
	cmds = slices.Clone(cmds)
	for i := range cmds {
		for _, o := range [...]*kernel.Operand{&cmds[i].Dst, &cmds[i].A, &cmds[i].B, &cmds[i].C} {
			o.Buffer = handles[o.Buffer]
		}
	}
	return cmds
}
