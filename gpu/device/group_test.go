package device_test

import (
	"errors"
	"testing"
	"testing/synctest"

	"idlemesh/gpu/device"
	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/kernel"
)

// A gated backend starts a launch only when its gate is closed, or the launch is stopped.
type gated struct {
	*cpu.Backend
	gate chan struct{}
}

func (g gated) Launch(stop <-chan struct{}, cmds []kernel.Command) error {
	select {
	case <-g.gate:
		return g.Backend.Launch(stop, cmds)
	case <-stop:
		return errors.New("stopped")
	}
}

// newGroup returns a group of two gated devices, and a buffer of one word on each.
func newGroup(t *testing.T) (g *device.Group, buffers [2]kernel.Buffer, gates [2]chan struct{}) {
	var devices []*device.Device
	for i := range gates {
		gates[i] = make(chan struct{})
		d := device.New(gated{cpu.New(1 << 20), gates[i]}, 0)
		d.OnFault(func(err error) { t.Errorf("device %d: fault: %v", i, err) })
		t.Cleanup(func() { d.Close() })
		devices = append(devices, d)
	}
	g = device.NewGroup(devices, 1024, ref)
	t.Cleanup(func() { g.Close() })
	for i := range buffers {
		var err error
		g.Select(i)
		if buffers[i], err = g.Alloc(4); err != nil {
			t.Fatal(err)
		}
	}
	return g, buffers, gates
}

func fillWord(b kernel.Buffer, word uint32) kernel.Command {
	c := kernel.Command{Op: kernel.Fill, M: 1, N: 1, Dst: at(b, 0)}
	c.Params[0] = word
	return c
}

// The test would deadlock if a submission, or the usage, had to wait for another device.
func TestGroupDevicesRunIndependently(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, buffers, gates := newGroup(t)
		var events [2]kernel.Event
		for i, b := range buffers {
			var err error
			if events[i], err = g.Submit([]kernel.Command{fillWord(b, uint32(7+i))}); err != nil {
				t.Fatal(err)
			}
		}
		if s := g.Spent(); s.Bytes != 8 {
			t.Errorf("%d bytes are billed, want 4 for each device", s.Bytes)
		}
		close(gates[1])
		got := make([]byte, 4)
		if err := errors.Join(g.Wait(t.Context(), events[1]), g.Read(buffers[1], 0, got)); err != nil || got[0] != 8 {
			t.Errorf("the second device computed %v, %v", got, err)
		}
	})
}

func TestGroupRejectsInvalidRequests(t *testing.T) {
	g, buffers, _ := newGroup(t)
	mixed := []kernel.Command{fillWord(buffers[0], 1), fillWord(buffers[1], 1)}
	if _, err := g.Submit(mixed); !errors.Is(err, device.ErrBuffer) || g.Spent().Bytes != 0 {
		t.Errorf("a list for two devices: %v", err)
	}
	foreign := buffers[1] | 15<<28
	if _, err := g.Submit([]kernel.Command{fillWord(foreign, 1)}); err == nil {
		t.Error("a buffer of a device that does not exist was accepted")
	}
	if err := g.Free(foreign); !errors.Is(err, device.ErrBuffer) {
		t.Errorf("free: %v", err)
	}
	for _, ev := range []kernel.Event{0, 1, 9<<56 | 1} {
		if g.Wait(t.Context(), ev) == nil {
			t.Errorf("event %#x was accepted", ev)
		}
	}
	if _, err := g.Alloc(768); err != nil {
		t.Errorf("the devices share a quota: %v", err)
	}
	if _, err := g.Alloc(1); !errors.Is(err, device.ErrQuota) {
		t.Errorf("beyond the quota: %v", err)
	}
}

// A crowded backend has lost all but some of its memory to other programs, and stores nothing.
type crowded struct {
	*cpu.Backend
	buffers int
}

func (*crowded) Info() kernel.Info  { return kernel.Info{VRAM: 8 << 30} }
func (*crowded) Free(kernel.Buffer) {}

func (c *crowded) Alloc(uint64) (kernel.Buffer, error) {
	if c.buffers--; c.buffers < 0 {
		return 0, errors.New("out of memory")
	}
	return 1, nil
}

func TestFailedAllocationIsAFaultOnlyWithinTheQuota(t *testing.T) {
	for name, tc := range map[string]struct {
		size    uint64
		buffers int
		fault   bool
	}{
		"the memory is gone":        {64 << 20, 3, true},
		"the quota is used up":      {1 << 30, 99, false},
		"the driver pads each size": {1<<20 + 256, 1500, false},
	} {
		d, faults := device.New(&crowded{buffers: tc.buffers}, 2<<30), 0
		d.OnFault(func(error) { faults++ })
		s := d.Session(0, ref)
		for err := error(nil); err == nil; {
			_, err = s.Alloc(tc.size)
		}
		if faults > 0 != tc.fault {
			t.Errorf("%s: %d faults", name, faults)
		}
	}
}
