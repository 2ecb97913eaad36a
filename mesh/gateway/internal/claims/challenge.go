package claims

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"idlemesh/gpu/device/challenge"
	"idlemesh/ledger/record"
	"idlemesh/mesh/badge"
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
func (v *Tester) challengeForJobLocked(w Wanted, now record.Millis) {
	c, need := w.Candidate, w.Needs
	s := v.subjects[c.ID]
	if s == nil || !w.Open {
		return
	}
	switch t := s.trial(c.Index); {
	case !t.rested(now, 60_000) || v.correctSpeedLocked(c, t):
	case c.Evidence.Memory == market.Pending && need.VRAM > c.Evidence.ProvenMemory:
		v.startChallengeLocked(c, t, attest.MemoryTest(need.VRAM), true)
	case c.Evidence.Speed == market.Pending && need.Model != "", c.LosesRent(v.params.Rent):
		v.startChallengeLocked(c, t, attest.SpeedTest(c.Advert.Device.Speed, v.params), true)
	}
}

// challengeIfDueLocked tests an idle device after it has joined, and then at random. It tests a busy device only if
// that loses rent for lack of a test, because a device that hosts replicas may never be idle.
func (v *Tester) challengeIfDueLocked(d Device, s *subject, now record.Millis) {
	c := d.Candidate
	t, a := s.trial(c.Index), &c.Advert
	if !t.rested(now, 3_600_000) || v.correctSpeedLocked(c, t) || !d.Open || c.Evidence.Duplicate {
		return
	}
	due := func(claim record.Claim, last badge.Test, unsupported bool) bool {
		when := schedules[claim]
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
		p := v.params
		if c.LosesRent(p.Rent) && now > t.ended+retestBusy && v.challenges < maxChallenges/2 &&
			due(record.ClaimSpeed, d.LastSpeed, true) {
			v.startChallengeLocked(c, t, attest.SpeedTest(a.Device.Speed, p), true)
		}
	case a.Bench != nil && due(record.ClaimSpeed, d.LastSpeed, c.Evidence.Speed == market.Pending):
		v.startChallengeLocked(c, t, attest.SpeedTest(a.Device.Speed, v.params), false)
	case a.Device.VRAM > attest.BaseMemory && now > t.memoryAt+retestMemory &&
		due(record.ClaimMemory, d.LastMemory, false):
		v.startChallengeLocked(c, t, attest.MemoryTest(a.Device.VRAM), false)
	}
}

// correctSpeedLocked reports whether a device has answered late too often for its advertised speed. If so, it asks the
// provider to lower the speed after each new advert, and finally refutes the claim.
func (v *Tester) correctSpeedLocked(c market.Candidate, t *trial) bool {
	if c.Advert.Device.Speed <= t.shown {
		t.late, t.shown, t.notices = 0, 0, 0
	}
	if t.late < lateLimit || t.notices > 0 && c.Advert.Seq == t.noticeSeq {
		return t.late >= lateLimit
	}
	shown := t.shown
	if t.notices == noticeLimit {
		*t = trial{luck: t.luck, ended: v.env.Now()}
		v.env.Work.Go(func(ctx context.Context) {
			v.report(ctx, claimTest(c, record.ClaimSpeed, record.Refuted, uint64(shown)))
		})
		return true
	}
	t.running = true
	v.env.Work.Go(func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, env.ProbeTimeout)
		defer cancel()
		_, err := wire.Call(ctx, v.env.Open, c.ID, wire.LimitSpeed,
			wire.SpeedLimit{Device: uint8(c.Index), Speed: shown})
		seq := v.providers.AdvertSeq(c.ID)
		v.mu.Lock()
		defer v.mu.Unlock()
		t.running, t.ended = false, v.env.Now()
		if err != nil {
			t.failures++
		} else {
			t.failures, t.notices, t.noticeSeq = 0, t.notices+1, seq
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

// startChallengeLocked tests a device in the background and reports the result. It does nothing if too many challenges
// are running. Half of that limit is reserved for urgent ones.
func (v *Tester) startChallengeLocked(c market.Candidate, t *trial, spec challenge.Spec, urgent bool) {
	if v.challenges >= maxChallenges || !urgent && v.challenges >= maxChallenges/2 {
		return
	}
	v.challenges, t.running = v.challenges+1, true
	// The credit for the round trip is limited, because a provider could gain time by delaying its packets.
	rtt := min(max(c.RTT, 0).Duration(), 400*time.Millisecond)
	e := &examination{open: v.env.Open, device: c, params: v.params, rtt: rtt,
		request: wire.ChallengeRequest{ID: rand.Uint64(), Device: uint8(c.Index), Spec: spec, Urgent: urgent}}
	v.env.Work.Go(func(ctx context.Context) {
		result, err := e.run(ctx)
		if err == nil {
			v.report(ctx, result)
		} else {
			v.env.Log.Debug("challenge without a result", "node", c.ID.Short(), "device", c.Index, "why", err)
		}
		v.mu.Lock()
		defer v.mu.Unlock()
		v.challenges--
		t.finish(v.env.Now(), e, err)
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
