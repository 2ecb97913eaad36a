package fleet

import (
	"context"
	crand "crypto/rand"
	"errors"
	"math/rand/v2"
	"time"

	"idlemesh/gpu/challenge"
	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/internal/attest"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

const (
	maxChallenges = 64 // running at once, of which half are kept for waiting jobs
	// prepareTimeout covers the start of a worker and the compilation of its kernels.
	prepareTimeout = 3 * time.Minute
	openTimeout    = 30 * time.Second
	// After lateLimit late answers in a row, a provider is asked to lower its advertised speed. The speed is refuted if
	// it ignores noticeLimit requests. Adverts that were already under way account for at most two of them.
	lateLimit   = 2
	noticeLimit = 3
)

// A schedule says when a claim is tested without a waiting job. All durations are in milliseconds.
type schedule struct {
	first      record.Millis // shortest delay after joining, which leaves the device to the node's first jobs
	mean, most record.Millis // bounds of the exponentially distributed delay after a result
}

var schedules = map[record.Claim]schedule{
	record.ClaimSpeed:  {first: 2 * 60_000, mean: env.Day, most: 4 * env.Day},
	record.ClaimMemory: {first: 10 * 60_000, mean: 2 * env.Day, most: 5 * env.Day},
}

// retestRefuted is how long a refuted claim stays so before the device gets another challenge, in ms.
const retestRefuted = 3_600_000

// retestBusy is the shortest time between a challenge and a scheduled one that runs beside tasks, in ms.
const retestBusy = 20 * 60_000

// retestMemory is the shortest time between two memory tests for which no job waits, in ms. The ledger's result does
// not bound it, because a device whose owner holds some memory shows less than before, which leaves that result in
// place.
const retestMemory = env.Day / 2

// A trial is the state of the challenges of one device.
type trial struct {
	running  bool
	ended    record.Millis // when the last attempt ended
	memoryAt record.Millis // when a memory test last had a result
	failures int           // attempts in a row without a result
	luck     float64       // exponentially distributed, so that the provider cannot predict the next challenge

	late      int    // late answers in a row
	shown     uint32 // highest speed that they showed
	notices   int    // requests to lower the speed that the provider has acknowledged
	noticeSeq uint64 // sequence number of its advert at the last of them
}

func (s *subject) trial(device int) *trial {
	if s.devices[device] == nil {
		s.devices[device] = &trial{luck: rand.ExpFloat64()}
	}
	return s.devices[device]
}

// rested reports whether the backoff after the last attempt, which doubles up to the given limit, is over.
func (t *trial) rested(now, limit record.Millis) bool {
	return !t.running && now >= t.ended+min(record.Millis(1000)<<min(t.failures, 20), limit)
}

// challengeForJobLocked tests the claim of a device for which a job waits.
func (f *Service) challengeForJobLocked(c market.Candidate, need record.Needs, now record.Millis) {
	s := f.subjects[c.ID]
	if s == nil || !isOpen(c.Advert, now) {
		return
	}
	switch t := s.trial(c.Index); {
	case !t.rested(now, 60_000) || f.correctSpeedLocked(c, t):
	case c.Evidence.Memory == market.Pending && need.VRAM > c.Evidence.ProvenMemory:
		f.startChallengeLocked(c, t, attest.MemoryTest(need.VRAM), true)
	case c.Evidence.Speed == market.Pending && need.Model != "", c.LosesRent(f.book.Params().Rent):
		f.startChallengeLocked(c, t, attest.SpeedTest(c.Advert.Device.Speed, f.book.Params()), true)
	}
}

// challengeIfDueLocked tests an idle device after it has joined, and then at random. It tests a busy device only if
// that loses rent for lack of a test, because a device that hosts replicas may never be idle.
func (f *Service) challengeIfDueLocked(c market.Candidate, s *subject, now record.Millis) {
	t, a := s.trial(c.Index), &c.Advert
	if !t.rested(now, 3_600_000) || f.correctSpeedLocked(c, t) || !isOpen(*a, now) || c.Evidence.Duplicate {
		return
	}
	due := func(claim record.Claim, unsupported bool) bool {
		last, when := f.badges.Test(c.ID, c.Index, claim), schedules[claim]
		switch {
		case now < s.joined+when.first+record.Millis(float64(when.first)*min(t.luck, 2)/4):
			return false
		case last.Status == record.Refuted && !unsupported:
			return now > last.At+retestRefuted
		}
		return unsupported || now > last.At+min(record.Millis(float64(when.mean)*t.luck), when.most)
	}
	switch {
	case c.Busy > 0 || a.Free < a.Slots:
		p := f.book.Params()
		if c.LosesRent(p.Rent) && now > t.ended+retestBusy && f.challenges < maxChallenges/2 &&
			due(record.ClaimSpeed, true) {
			f.startChallengeLocked(c, t, attest.SpeedTest(a.Device.Speed, p), true)
		}
	case a.Bench != nil && due(record.ClaimSpeed, c.Evidence.Speed == market.Pending):
		f.startChallengeLocked(c, t, attest.SpeedTest(a.Device.Speed, f.book.Params()), false)
	case a.Device.VRAM > attest.BaseMemory && now > t.memoryAt+retestMemory && due(record.ClaimMemory, false):
		f.startChallengeLocked(c, t, attest.MemoryTest(a.Device.VRAM), false)
	}
}

// correctSpeedLocked reports whether a device has answered late too often for its advertised speed. If so, it asks the
// provider to lower the speed after each new advert, and finally refutes the claim.
func (f *Service) correctSpeedLocked(c market.Candidate, t *trial) bool {
	if c.Advert.Device.Speed <= t.shown {
		t.late, t.shown, t.notices = 0, 0, 0
	}
	if t.late < lateLimit || t.notices > 0 && c.Advert.Seq == t.noticeSeq {
		return t.late >= lateLimit
	}
	shown := t.shown
	if t.notices == noticeLimit {
		*t = trial{luck: t.luck, ended: f.env.Now()}
		f.env.Work.Go(func(ctx context.Context) {
			f.report(ctx, claimTest(c, record.ClaimSpeed, record.Refuted, uint64(shown)))
		})
		return true
	}
	t.running = true
	f.env.Work.Go(func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, env.ProbeTimeout)
		defer cancel()
		_, err := wire.Call(ctx, f.env.Open, c.ID, wire.LimitSpeed,
			wire.SpeedLimit{Device: uint8(c.Index), Speed: shown})
		f.mu.Lock()
		defer f.mu.Unlock()
		if t.running, t.ended = false, f.env.Now(); err != nil {
			t.failures++
		} else {
			t.failures, t.notices, t.noticeSeq = 0, t.notices+1, f.offers[c.ID].Seq
		}
	})
	return true
}

func claimTest(c market.Candidate, claim record.Claim, status record.ClaimStatus, shown uint64) record.ClaimTest {
	t := record.ClaimTest{Node: c.ID, Device: uint8(c.Index), Claim: claim, Status: status, Shown: shown,
		Claimed: uint64(c.Advert.Device.Speed)}
	if claim == record.ClaimMemory {
		t.Claimed = c.Advert.Device.VRAM
	}
	return t
}

func (f *Service) startChallengeLocked(c market.Candidate, t *trial, spec challenge.Spec, urgent bool) {
	if f.challenges >= maxChallenges || !urgent && f.challenges >= maxChallenges/2 {
		return
	}
	f.challenges, t.running = f.challenges+1, true
	// The credit for the round trip is limited, because a provider could gain time by delaying its packets.
	rtt := min(max(c.RTT, 0).Duration(), 400*time.Millisecond)
	e := &examination{open: f.env.Open, device: c, params: f.book.Params(), rtt: rtt,
		request: wire.ChallengeRequest{ID: rand.Uint64(), Device: uint8(c.Index), Spec: spec, Urgent: urgent}}
	f.env.Work.Go(func(ctx context.Context) {
		result, err := e.run(ctx)
		if err == nil {
			f.report(ctx, result)
		} else {
			f.env.Log.Debug("challenge without a result", "node", c.ID.Short(), "device", c.Index, "why", err)
		}
		f.mu.Lock()
		defer f.mu.Unlock()
		f.challenges--
		t.finish(f.env.Now(), e, err)
	})
}

// finish records the outcome of a challenge.
func (t *trial) finish(now record.Millis, e *examination, err error) {
	t.running, t.ended, t.failures = false, now, t.failures+1
	switch memory := e.request.Spec.Keep; {
	case err == nil && memory:
		t.memoryAt, t.luck = now, rand.ExpFloat64()
		if e.reply.Rows == e.request.Spec.Rows {
			t.failures = 0
		}
	case err == nil:
		t.failures, t.luck, t.late, t.shown = 0, rand.ExpFloat64(), 0, 0
	case errors.Is(err, errLate) && !memory && !e.reply.Shared && e.device.Advert.Device.Speed > 1:
		t.late++
		t.shown = max(t.shown, min(attest.ShownSpeed(e.request.Spec, e.took, e.params), e.device.Advert.Device.Speed-1))
	}
}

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
	if limit = attest.ComputeLimit(x.Spec, speed, e.params); x.Keep {
		if _, err := e.step(ctx, timed, attest.FillTimeout(x.Spec, speed, e.params)); err != nil {
			return 0, err
		}
		timed, limit = challenge.Step{Phase: challenge.Scan, Seed: x.ScanSeed},
			attest.ScanLimit(x.Spec, speed, e.params)
	}
	begin := time.Now()
	commitment, err := e.step(ctx, timed, 4*limit)
	if e.took = time.Since(begin) - e.rtt; err != nil {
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
