package modelfit

import (
	"context"

	"idlemesh/cli/internal/fitting"
	"idlemesh/mesh/client"
)

// fit sets the limits of a job that check has accepted.
func (d *onnxJob) fit(ctx context.Context, cl *client.Client) error {
	if d.tensorService != nil {
		return d.fitTensorService(ctx, cl)
	}
	direct, err := cl.HasDeviceRequests(ctx, *d.Request)
	if err == nil && !direct {
		err = d.reserveFileMemory()
	}
	if err != nil {
		return err
	}
	if d.modelMemory == 0 {
		return d.reserveEstimate(ctx, cl)
	}
	_, err = d.onnxNeed(d.modelMemory).Reserve(ctx, cl, d.Request)
	return err
}

// onnxNeed describes a need for device memory, with the changes to the job that could reduce it. It suggests none if
// the model's state alone exceeds the device.
func (d *onnxJob) onnxNeed(bytes uint64) fitting.MemoryNeed {
	remediesFor := func(device uint64) (remedies []string) {
		if d.stateMemory >= device {
			return nil
		}
		if d.holdsOutputs {
			remedies = append(remedies, "fewer kept checkpoints or returned tensors")
		}
		if d.largestBatch > 1 {
			remedies = append(remedies, "smaller batches")
		}
		return remedies
	}
	return fitting.MemoryNeed{Bytes: bytes, What: "the model and its activations", Remedies: remediesFor}
}

// reserveEstimate checks a job whose device memory is known only roughly, and reserves it with a margin unless the
// tenant has set an amount.
func (d *onnxJob) reserveEstimate(ctx context.Context, cl *client.Client) error {
	probe := *d.Request
	offers, err := d.onnxNeed(d.DeviceMemory).Reserve(ctx, cl, &probe)
	if err == nil && d.Needs.VRAM == 0 {
		d.Needs.VRAM = fitting.ReservationFor(d.DeviceMemory, offers)
	}
	return err
}
