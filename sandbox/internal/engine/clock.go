package engine

import (
	"crypto/hkdf"
	"crypto/sha256"
	"math/rand/v2"
	"time"
)

// tick is the resolution that the guest's clocks report.
const tick = time.Microsecond

// now returns the guest's virtual time in Unix nanoseconds. It starts at Spec.Time and advances by one nanosecond per
// unit of fuel, plus any sleeps. Time therefore passes for a guest that busy-waits, and is identical in every run.
func (r *run) now() int64 {
	return time.UnixMilli(r.spec.Time).UnixNano() + r.sys.slept + int64(r.fuel.used())
}

func (r *run) wall() (sec int64, nsec int32) {
	t := time.Unix(0, r.now())
	return t.Unix(), int32(t.Nanosecond())
}

// monotonic returns the virtual time since the start of the run, in nanoseconds.
func (r *run) monotonic() int64 { return r.sys.slept + int64(r.fuel.used()) }

// sleep advances the virtual clock by ns nanoseconds. It also waits that long in real time, unless the run is
// stopped, so that a guest that sleeps in a loop does not spin the CPU.
func (r *run) sleep(ns int64) {
	if ns <= 0 {
		return
	}
	r.sys.slept += ns
	r.idle(time.Duration(ns), func() { r.pause(time.Duration(ns)) })
}

// pause waits for d in real time without advancing the virtual clock.
func (r *run) pause(d time.Duration) {
	if r.repeats() {
		return // a replay does not need to wait again
	}
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-r.life.ctx.Done():
	}
}

// randomReader supplies the guest's random bytes. It returns at most 64 KiB per call and checks each time whether the
// run was stopped, so that a huge request cannot delay cancellation.
type randomReader struct{ r *run }

func (c randomReader) Read(p []byte) (int, error) {
	c.r.exitIfStopped()
	n, err := c.r.sys.random.Read(p[:min(len(p), 1<<16)])
	c.r.sys.moved += uint64(n)
	return n, err
}

// newRandom returns the run's RNG. Its output is determined by the seed and unpredictable without it.
func newRandom(seed []byte) (*rand.ChaCha8, error) {
	key, err := hkdf.Key(sha256.New, seed, nil, "idlemesh guest random v1", 32)
	if err != nil {
		return nil, err
	}
	return rand.NewChaCha8([32]byte(key)), nil
}
