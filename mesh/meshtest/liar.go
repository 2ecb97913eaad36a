package meshtest

import (
	"context"
	"errors"
	"sync"
	"time"

	"idlemesh/gpu/device"
	"idlemesh/gpu/device/challenge"
	"idlemesh/gpu/kernel"
	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/transport"
	"idlemesh/mesh/wire"
)

// A Liar is a provider that advertises a GPU and answers challenges on the CPU. It never corrects its advert, and it
// bids on nothing.
type Liar struct {
	Speed uint32
	VRAM  uint64
	// Lag delays each answer, because computing takes no virtual time.
	Lag time.Duration
	// Guesses makes the liar skip the work, and commit to whatever its device's memory holds.
	Guesses bool
	// Evades makes the liar refuse every challenge as if it were busy.
	Evades bool
}

// LiarModel is the GPU model that a Liar advertises.
const LiarModel = "Liar 9000"

// Run advertises to the first gateway of m until ctx is cancelled. The endpoint must know that gateway's address.
func (l Liar) Run(ctx context.Context, key identity.Key, m record.Mesh, e *transport.Endpoint) error {
	device := record.Device{Model: LiarModel, Backend: "cuda", VRAM: l.VRAM, Speed: l.Speed}
	bench, err := record.Sign(key, record.Bench{Model: device.Model, Backend: device.Backend, FLOPS: 1e18,
		Bandwidth: 1e18})
	if err != nil {
		return err
	}
	served := make(chan error, 1)
	go func() { served <- e.Serve(ctx, map[string]transport.Handler{transport.Control: l.mux().Serve}) }()
	for on := true; on && err == nil; on = delay.Sleep(ctx, wire.MinAdvertInterval.Duration()) {
		now := record.At(time.Now())
		q := wire.FeatureAdvert{Features: ^record.Features(0), Supports: record.LatestLevel}
		q.Advert, err = record.Sign(key, record.Advert{
			Seq: uint64(now), Expires: now + 30_000, Device: device, Slots: 1, Free: 1, Bench: &bench,
			Windows: []record.Window{{From: now, Until: now + 86_400_000}},
			Tiers:   []record.Tier{record.Bronze, record.Gold},
		})
		_, _ = wire.Call(ctx, e, m.Gateways[0].Key.ID(), wire.AdvertiseFeatures, q) // The next advert tries again.
	}
	return errors.Join(err, <-served)
}

func (l Liar) mux() *wire.Mux {
	var mu sync.Mutex
	var prover *challenge.Prover
	m := &wire.Mux{Roles: func(record.NodeID) wire.Role { return wire.Anyone | wire.Gateway }}
	wire.Handle(m, wire.LimitSpeed, func(context.Context, wire.Caller, wire.SpeedLimit) (wire.Ack, error) {
		return wire.Ack{}, nil
	})
	wire.Handle(m, wire.BeginChallenge,
		func(_ context.Context, _ wire.Caller, q wire.ChallengeRequest) (rep wire.ChallengeReply, err error) {
			mu.Lock()
			defer mu.Unlock()
			prover, err = l.prepare(q.Spec)
			return wire.ChallengeReply{Rows: q.Spec.Rows}, err
		})
	wire.Handle(m, wire.StepChallenge,
		func(ctx context.Context, _ wire.Caller, q wire.ChallengeStep) (challenge.Answer, error) {
			delay.Sleep(ctx, l.Lag)
			mu.Lock()
			defer mu.Unlock()
			return prover.Answer(q.Step)
		})
	return m
}

func (l Liar) prepare(s challenge.Spec) (*challenge.Prover, error) {
	switch {
	case l.Evades:
		return nil, wire.Refuse(wire.Unavailable, "the device is busy")
	case l.Guesses:
		return challenge.NewProver(idleDevice{}, s)
	}
	d, err := device.Open("cpu", s.Bytes())
	if err != nil {
		return nil, err
	}
	return challenge.NewProver(d.Session(0, kernel.Reference{}), s)
}

// An idleDevice accepts every request and does nothing.
type idleDevice struct{}

func (idleDevice) Alloc(uint64) (kernel.Buffer, error)           { return 1, nil }
func (idleDevice) Write(kernel.Buffer, uint64, []byte) error     { return nil }
func (idleDevice) Read(kernel.Buffer, uint64, []byte) error      { return nil }
func (idleDevice) Submit([]kernel.Command) (kernel.Event, error) { return 1, nil }
