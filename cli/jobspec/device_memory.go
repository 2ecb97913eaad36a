package jobspec

import (
	"context"
	"fmt"
	"time"

	"idlemesh/cli/term"
	"idlemesh/gpu/kernel"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/serving/preflight"
	"idlemesh/mesh/wire"
)

// These texts complete the refusal of an ONNX job that fits no node.
const (
	onnxMemory = "the model and its activations"
	onnxRemedy = "smaller batches"
)

// FitModel checks a language model before it is uploaded. It fails if the model is unsupported or too large for every
// node. A tenant can skip the memory check, and wait for a larger node, by setting --min-vram high enough.
func FitModel(ctx context.Context, cl *client.Client, r *client.Request) error {
	_, err := fitModel(ctx, cl, r)
	return err
}

func fitModel(ctx context.Context, cl *client.Client, r *client.Request) (warnings []string, _ error) {
	err := preflight.CheckKernels(r, func() (kernel.Version, error) { return cl.KernelVersion(ctx, r.Module) })
	if err != nil {
		return nil, fmt.Errorf("submit: %w", err)
	}
	report, err := preflight.Examine(r)
	if err != nil {
		return nil, term.Usage("use complete files in the formats that docs/reference/models.md lists",
			"submit: %s", term.Clean(err.Error()))
	}
	_, err = fit(ctx, cl, r, report.Memory, report.What, report.Remedy+", a smaller quantisation")
	return report.Warnings, err
}

// Fit is like FitModel, and also covers an ONNX job that CheckONNX has accepted. It sets Warnings.
func (d *Options) Fit(ctx context.Context, cl *client.Client) error {
	if d.isONNX {
		d.Warnings, _ = preflight.Ignored(onnxModule, &d.Request)
	} else if d.Source.isBundled() {
		if err := preflight.CheckArguments(d.Source.Text, d.Args); err != nil {
			return term.Usage("meshctl submit "+d.Source.Text+" -- -help", "submit: %s", term.Clean(err.Error()))
		}
		d.Warnings, _ = preflight.Ignored(d.Source.Text, &d.Request)
	}
	if !d.isONNX {
		asked := d.Needs.VRAM
		warnings, err := fitModel(ctx, cl, &d.Request)
		d.Warnings = append(d.Warnings, warnings...)
		if d.Needs.VRAM > asked {
			d.DeviceMemory = d.Needs.VRAM
		}
		return err
	}
	direct, err := cl.HasDeviceRequests(ctx, d.Request)
	if err == nil && !direct {
		err = d.reserveFileMemory()
	}
	if err != nil {
		return err
	}
	if d.modelMemory == 0 {
		return d.reserveEstimate(ctx, cl)
	}
	_, err = fit(ctx, cl, &d.Request, d.modelMemory, onnxMemory, d.memoryRemedy())
	return err
}

func (d *Options) memoryRemedy() string {
	if d.holdsOutputs {
		return "fewer kept checkpoints or returned tensors, " + onnxRemedy
	}
	return onnxRemedy
}

// fit raises the job's minimum device memory to need, and fails if no node has that much. It returns the offers that
// it has compared, which are none if the minimum was high enough.
func fit(
	ctx context.Context, cl *client.Client, r *client.Request, need uint64, what, remedy string,
) ([]wire.NodeOffer, error) {
	if need <= r.Needs.VRAM {
		return nil, nil
	}
	r.Needs.VRAM = need
	offers, err := cl.Offers(ctx, *r)
	// A node that was just started for this job needs a moment to advertise.
	for i := 0; i < 40 && err == nil && len(offers) == 0; i++ {
		time.Sleep(50 * time.Millisecond)
		offers, err = cl.Offers(ctx, *r)
	}
	if err != nil || len(offers) == 0 {
		return nil, err
	}
	var most uint64
	for _, o := range offers {
		most = max(most, o.Device.VRAM)
	}
	if most >= need {
		return offers, nil
	}
	needed, largest := humanize.Sizes(need, most)
	return nil, &term.Refusal{Status: term.Codes[wire.NoMatch],
		Text: fmt.Sprintf("submit: %s need %s of device memory, but the largest node has %s; nothing was uploaded",
			what, needed, largest),
		Next: fmt.Sprintf("%s, or --min-vram %dMiB to wait for a larger node", remedy, need>>20)}
}

// reserveEstimate checks a job whose device memory is known only roughly, and reserves it with a margin unless the
// tenant has set an amount.
func (d *Options) reserveEstimate(ctx context.Context, cl *client.Client) error {
	probe := d.Request
	offers, err := fit(ctx, cl, &probe, d.DeviceMemory, onnxMemory, d.memoryRemedy())
	if err == nil && d.Needs.VRAM == 0 {
		d.Needs.VRAM = reservationFor(d.DeviceMemory, offers)
	}
	return err
}

// reservationFor returns the device memory to reserve for a rough estimate. It returns zero if a slot's share
// suffices, or if only CPUs could run the job, since they do not limit a task to its reservation.
func reservationFor(estimate uint64, offers []wire.NodeOffer) uint64 {
	const (
		fitsInSlot = 2 << 30 // A GPU's default slot has more, even after the contexts of all workers.
		minMargin  = 1 << 30 // A GPU works on larger tiles than the CPU for which the job was traced.
	)
	var largestGPU uint64
	for _, o := range offers {
		if o.Device.Backend != "cpu" {
			largestGPU = max(largestGPU, o.Device.VRAM)
		}
	}
	if estimate <= fitsInSlot || estimate > largestGPU {
		return 0
	}
	margin := max(estimate/4, minMargin)
	// A job that asks for a whole GPU would wait for as long as any other program uses some of it.
	room := (largestGPU - estimate) / 2
	return estimate + min(margin, room)
}
