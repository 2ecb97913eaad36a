// Package tasktest runs the kinds of task that share a GPU all at once, and compares their results with those that each
// gives alone on the CPU. It finds ordering bugs in a backend, best on a driver that runs its work as late as it may.
// Only tests import it.
package tasktest

import (
	"bytes"
	"errors"
	"fmt"
	"sync"

	"idlemesh/gpu/device"
	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/kernel"
)

// A task does some work on a device, and returns bytes that depend on all of it.
type task struct {
	name string
	run  func(*device.Device) ([]byte, error)
}

// A Suite holds the tasks and their expected results. It is safe for concurrent use.
type Suite struct {
	model model
	tasks []task
	want  [][]byte
}

// New computes the expected results on the CPU.
func New() (*Suite, error) {
	m, err := newModel()
	if err != nil {
		return nil, err
	}
	s := &Suite{model: m, tasks: []task{
		{"loading", load}, {"decoding", m.decode}, {"batched decoding", m.decodeBatch}, {"training", m.train},
		{"zeros", zeros},
		{"snapshots", snapshots},
	}}
	reference := device.New(cpu.New(0), 0)
	defer reference.Close()
	for _, t := range s.tasks {
		result, err := t.run(reference)
		if err != nil {
			return nil, fmt.Errorf("%s on the CPU: %w", t.name, err)
		}
		s.want = append(s.want, result)
	}
	return s, nil
}

// Run runs every task on d at once, while further tasks are cancelled. It then hands the device back, and runs them all
// again. The device has no buffers afterwards.
func (s *Suite) Run(d *device.Device) error {
	for _, when := range []string{"at first", "after a hand-back"} {
		if err := errors.Join(s.runTogether(d), s.handBack(d)); err != nil {
			return fmt.Errorf("%s: %w", when, err)
		}
	}
	return nil
}

// runTogether runs all tasks at once on d, while other sessions are closed in the middle of decoding. Every task must
// still give the CPU's result.
func (s *Suite) runTogether(d *device.Device) error {
	var running sync.WaitGroup
	errs := make([]error, len(s.tasks)+1)
	for i, t := range s.tasks {
		running.Go(func() {
			if got, err := t.run(d); err != nil {
				errs[i] = fmt.Errorf("%s: %w", t.name, err)
			} else if !bytes.Equal(got, s.want[i]) {
				errs[i] = fmt.Errorf("%s: the result differs from the CPU's", t.name)
			}
		})
	}
	running.Go(func() {
		for tokens := 1; tokens <= 3; tokens++ {
			errs[len(s.tasks)] = errors.Join(errs[len(s.tasks)], s.cancelAfter(d, tokens))
		}
	})
	running.Wait()
	return errors.Join(errs...)
}

// cancelAfter closes a session from another goroutine while it decodes, once it has generated some tokens.
func (s *Suite) cancelAfter(d *device.Device, tokens int) error {
	session, reached := d.Session(0, kernel.Reference{}), make(chan struct{})
	var closing sync.WaitGroup
	defer closing.Wait()
	closing.Go(func() {
		<-reached
		session.Close()
	})
	reach := sync.OnceFunc(func() { close(reached) })
	defer reach()
	err := s.model.generate(session, func(generated int, _ []float32) bool {
		if generated == tokens {
			reach()
		}
		return true
	})
	if errors.Is(err, device.ErrClosed) || errors.Is(err, device.ErrBuffer) { // Close has freed the session's buffers.
		return nil
	}
	return fmt.Errorf("cancellation: %w", err)
}

// handBack does what a worker does when the owner reclaims the device: it shrinks the quota while its tasks are
// stopped, and so evicts the cached weights.
func (s *Suite) handBack(d *device.Device) error {
	var stopping sync.WaitGroup
	errs := make([]error, 3)
	for i := range errs {
		stopping.Go(func() {
			if err := s.cancelAfter(d, 2); !errors.Is(err, device.ErrQuota) {
				errs[i] = err
			}
			d.Resize(0)
		})
	}
	stopping.Wait()
	d.Resize(d.Quota())
	return errors.Join(errs...)
}
