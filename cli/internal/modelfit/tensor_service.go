package modelfit

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"idlemesh/cli/internal/fitting"
	"idlemesh/cli/internal/term"
	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/job"
	"idlemesh/gpu/model/onnx/message"
	"idlemesh/gpu/model/onnx/service"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
)

const (
	tensorsModule = "tensors"
	// stateGrowth is the factor by which training with AdamW multiplies the tensors that a script has loaded: each gets
	// a gradient and two moments.
	stateGrowth = 4
	// journalAllowance is the size in bytes of the largest journal.
	journalAllowance = 256 << 20
)

// The tensorNeeds type describes the first messages of a tensor service, from which its later needs are extrapolated.
// Sizes are in bytes.
type tensorNeeds struct {
	state    uint64 // total size of the tensors that are not frozen
	replies  uint64
	requests uint64 // of the file
}

// runner returns the bundled module that runs the job's ONNX model.
func (d *onnxJob) runner() string {
	if d.Service {
		return tensorsModule
	}
	return onnxModule
}

func (d *onnxJob) inputIndex(name string) int {
	return slices.IndexFunc(d.Inputs, func(in client.Input) bool { return in.Name == name })
}

func (d *onnxJob) runsTensorService() bool {
	return d.Service && isONNX(d.Name) || d.inputIndex(service.RequestsFile) >= 0
}

// checkTensorService traces the messages of a job, or the first ones of a service, which are then not uploaded.
func (d *onnxJob) checkTensorService(t term.Terminal) error {
	if d.Shards > 1 {
		return term.Usage("leave out --shards and --pool", "submit: the tensor service has one state, and so one task")
	}
	d.tensorService = &tensorNeeds{}
	files, err := fitting.Files(d.Inputs)
	if err != nil {
		return fmt.Errorf("submit: %w", term.PlainError(err))
	}
	open := func(path string) (onnx.File, func(), error) {
		r, err := fitting.FindFile(files, path)
		return onnx.File{SectionReader: r}, func() {}, err
	}
	err = d.estimateTensorService(open)
	if _, isFailure := errors.AsType[*service.Failure](err); isFailure { // The job reports it in a reply.
		t.State("warning", term.Clean("the requests would fail: "+err.Error()))
	} else if err != nil {
		return term.Usage("", "submit: %s: %s", d.Name, term.Clean(err.Error()))
	}
	if i := d.inputIndex(service.RequestsFile); d.Service && i >= 0 {
		d.Inputs = slices.Delete(d.Inputs, i, i+1)
		d.Fixed = false
	}
	return nil
}

// estimateTensorService traces the job's messages without computing, and records their memory and the size of their
// replies. It only checks the model if there are no messages, or if the starting state is on the mesh and cannot be
// read.
func (d *onnxJob) estimateTensorService(open job.Opener) error {
	j, err := job.Open(nil, open)
	if err != nil {
		return err
	}
	defer j.Close()
	flags, _ := job.ParseFlags(d.Args) // The runner reports wrong arguments.
	target := flags.Targets(j.Model)[0]
	requests, _, err := open(service.RequestsFile)
	if err == nil {
		d.tensorService.requests = uint64(requests.Size())
	}
	if _, isOnMesh := d.OutputPaths[service.HeldFile]; err != nil || isOnMesh {
		_, _, err := j.Model.NewDryWorkspace(target)
		return err
	}
	var held *onnx.File
	if f, _, err := open(service.HeldFile); err == nil {
		held = &f
	}
	e, err := service.EstimateFor(target, j.Model, held, requests)
	d.tensorService.state, d.tensorService.replies = e.State, e.Replies
	d.Fixed, d.DeviceMemory = e.Fixed, e.Memory
	d.Products = fitting.NewProducts(flags.Precision, e.Cost.FLOP, e.LargeProducts, e.HalfFLOP)
	return err
}

// fitTensorService sets the job's limits. Only the first messages are known, so the limits leave room for training.
func (d *onnxJob) fitTensorService(ctx context.Context, cl *client.Client) error {
	if err := d.checkDurability(); err != nil {
		return err
	}
	needs := *d.tensorService
	isMeasured := !d.Service
	if i := d.inputIndex(service.HeldFile); i >= 0 && d.Inputs[i].Stored != nil {
		needs.state = d.Inputs[i].Stored.Blob.Size + needs.requests
		needs.replies = service.DefaultReplyLimit
		d.DeviceMemory = d.Inputs[i].Stored.Blob.Size
		isMeasured = false
	}
	growth := (stateGrowth - 1) * needs.state
	if isMeasured {
		growth = 0
	}
	d.reserveOutput(needs.state+growth+needs.replies+journalAllowance, 0)
	direct, err := cl.HasDeviceRequests(ctx, *d.Request)
	if err != nil {
		return err
	}
	if !direct { // The files then pass through the worker's memory, for which a margin would exclude most nodes.
		d.raiseFileMemory(min(needs.state+needs.replies, maxFileMemory))
	}
	probe := *d.Request
	offers, err := d.onnxNeed(d.DeviceMemory).Reserve(ctx, cl, &probe)
	if err == nil && d.Needs.VRAM == 0 {
		d.Needs.VRAM = fitting.ReservationWithGrowth(d.DeviceMemory, growth, offers)
	}
	return err
}

// checkDurability refuses a tensor service that cannot run as a durable service. The error has the code
// message.NotDurable, on which the Python package falls back to a series of ordinary jobs.
func (d *onnxJob) checkDurability() error {
	if !d.Service {
		return nil
	}
	var reason string
	switch {
	case len(d.Secrets) > 0:
		reason = "the job has secrets"
	case d.Record || d.Audit == record.AuditAny:
		reason = "the job has a transcript"
	default:
		return nil
	}
	return term.WithCode(term.Usage("", "submit: a durable service cannot run, because %s", reason), message.NotDurable)
}
