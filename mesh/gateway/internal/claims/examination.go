package claims

import (
	"context"
	crand "crypto/rand"
	"errors"
	"math/rand/v2"
	"time"

	"idlemesh/gpu/device/challenge"
	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/attest"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

var errLate = errors.New("the answer was late")

// An examination is the verifier's side of one challenge.
type examination struct {
	open    wire.Opener
	device  market.Candidate
	params  record.Params
	rtt     time.Duration
	request wire.ChallengeRequest

	reply wire.ChallengeReply
	took  time.Duration // duration of the timed step, without the round trip
}

// run challenges the device. An error means that the challenge neither supports nor refutes the claim.
func (e *examination) run(ctx context.Context) (result record.ClaimTest, err error) {
	short, cancel := context.WithTimeout(ctx, prepareTimeout)
	defer cancel()
	if e.reply, err = wire.Call(short, e.open, e.device.ID, wire.BeginChallenge, e.request); err != nil {
		return result, err
	}
	x, claim, d := challenge.Transcript{Spec: e.request.Spec}, record.ClaimSpeed, e.device.Advert.Device
	if x.Keep {
		if e.reply.Capacity > 0 && e.reply.Capacity < d.VRAM {
			return claimTest(e.device, record.ClaimMemory, record.Refuted, e.reply.Capacity), nil
		}
		claim, x.Rows = record.ClaimMemory, min(x.Rows, e.reply.Rows)
	}
	if err := x.Validate(); err != nil {
		return result, err
	}
	limit, err := e.exchange(ctx, &x)
	switch {
	case err != nil:
		return result, err
	case x.Verify() != nil:
		return claimTest(e.device, claim, record.Refuted, 0), nil
	case e.took > limit:
		return result, errLate
	case x.Keep:
		return claimTest(e.device, claim, record.Consistent, min(attest.ShownMemory(x.Spec), d.VRAM)), nil
	}
	return claimTest(e.device, claim, record.Consistent, uint64(attest.ShownSpeed(x.Spec, e.took, e.params))), nil
}

// exchange performs the steps and completes the transcript. It returns the time limit of the timed step.
func (e *examination) exchange(ctx context.Context, x *challenge.Transcript) (limit time.Duration, _ error) {
	var seed [32]byte
	crand.Read(seed[:])
	rng, speed := rand.New(rand.NewChaCha8(seed)), e.device.Advert.Device.Speed
	x.ComputeSeed, x.ScanSeed = rng.Uint64(), rng.Uint64()
	timed := challenge.Step{Phase: challenge.Compute, Seed: x.ComputeSeed}
	limit = attest.ComputeLimit(x.Spec, speed, e.params)
	if x.Keep {
		if _, err := e.step(ctx, timed, attest.FillTimeout(x.Spec, speed, e.params)); err != nil {
			return 0, err
		}
		timed, limit = challenge.Step{Phase: challenge.Scan, Seed: x.ScanSeed},
			attest.ScanLimit(x.Spec, speed, e.params)
	}
	begin := time.Now()
	commitment, err := e.step(ctx, timed, 4*limit)
	e.took = time.Since(begin) - e.rtt
	if err != nil {
		return 0, err
	}
	for range challenge.Samples {
		x.Opened = append(x.Opened, rng.Uint32N(x.Rows))
	}
	opened, err := e.step(ctx, challenge.Step{Phase: challenge.Open, Rows: x.Opened}, openTimeout)
	if errors.Is(err, errLate) {
		err = errors.New("the provider did not open its commitment")
	}
	x.Root, x.Openings = commitment.Root, opened.Openings
	return limit, err
}

func (e *examination) step(ctx context.Context, s challenge.Step, timeout time.Duration) (challenge.Answer, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, timeout+e.rtt, errLate)
	defer cancel()
	a, err := wire.Call(ctx, e.open, e.device.ID, wire.StepChallenge,
		wire.ChallengeStep{ID: e.request.ID, Device: e.request.Device, Step: s})
	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return a, err
}
