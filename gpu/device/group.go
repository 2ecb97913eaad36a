package device

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"idlemesh/gpu/kernel"
)

// A Group is one run's access to several devices. It has the methods of a Session. Alloc and Load use the selected
// device, and the other methods use the device that their buffer or event belongs to.
//
// On every kind of device, its Submit returns before the commands finish, so that the devices work at the same time.
// Spent and Close may be called from any goroutine, and the other methods from one at a time.
type Group struct {
	members  []*member
	selected int
	last     kernel.Buffer // number of buffers allocated on all devices
	event    kernel.Event  // number of submissions to all devices

	mu    sync.Mutex
	picos uint64
	spent kernel.Spent
}

// A member is a Group's session on one device. The session's mutex is held while its commands are launched, and
// guards the other fields.
type member struct {
	*Session
	list []kernel.Command // commands in flight
	err  error            // first error of a launch
}

// Handles and events hold the index of their device in their top bits, and a count below that.
const (
	bufferShift = 28
	eventShift  = 56
)

// NewGroup opens a session on each of at most 16 devices, with the arguments of Device.Session.
func NewGroup(devices []*Device, vram uint64, ref kernel.Reference) *Group {
	g := &Group{}
	for _, d := range devices {
		g.members = append(g.members, &member{Session: d.Session(vram, ref)})
	}
	return g
}

// Select chooses the device for later calls of Alloc and Load. The index must be valid.
func (g *Group) Select(index int) { g.selected = index }

// memberOf returns the member that a handle belongs to. Any member rejects a handle that it has not issued.
func (g *Group) memberOf(b kernel.Buffer) *member {
	return g.members[min(int(b>>bufferShift), len(g.members)-1)]
}

// add calls a method that creates a buffer on the selected device, and makes it issue the group's next handle.
func (g *Group) add(create func(*Session) (kernel.Buffer, error)) (kernel.Buffer, error) {
	if g.last >= 1<<bufferShift-2 {
		return 0, fmt.Errorf("alloc: %w: no handle is left", ErrQuota)
	}
	m := g.members[g.selected]
	m.mu.Lock()
	m.last = kernel.Buffer(g.selected)<<bufferShift | g.last
	m.mu.Unlock()
	b, err := create(m.Session)
	if err == nil {
		g.last++
	}
	return b, err
}

// Alloc is like Session.Alloc on the selected device.
func (g *Group) Alloc(size uint64) (kernel.Buffer, error) {
	return g.add(func(s *Session) (kernel.Buffer, error) { return s.Alloc(size) })
}

// Load is like Session.Load on the selected device.
func (g *Group) Load(name string, size uint64, fill func(off uint64, p []byte) error) (kernel.Buffer, error) {
	return g.add(func(s *Session) (kernel.Buffer, error) { return s.Load(name, size, fill) })
}

// Free waits for the buffer's device, and then zeroes and releases the buffer.
func (g *Group) Free(b kernel.Buffer) error { return g.memberOf(b).Free(b) }

// Write waits for the buffer's device, and then copies p to the buffer at off.
func (g *Group) Write(b kernel.Buffer, off uint64, p []byte) error {
	return g.memberOf(b).Write(b, off, p)
}

// Zero sets a whole buffer to zero on the device that holds it. It returns errors.ErrUnsupported if the backend has no
// such operation, and the caller must then use Write.
func (g *Group) Zero(b kernel.Buffer) error { return g.memberOf(b).Zero(b) }

// Read waits for the buffer's device, and then copies from the buffer at off into p.
func (g *Group) Read(b kernel.Buffer, off uint64, p []byte) error {
	m := g.memberOf(b)
	if err := m.await(); err != nil {
		return fmt.Errorf("read: %w", err)
	}
	return m.Read(b, off, p)
}

// await waits until the last list has been launched, and returns the first error of any launch.
func (m *member) await() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.err
}

// deviceOf returns the index of the device that holds every buffer of cmds.
func (g *Group) deviceOf(cmds []kernel.Command) (int, error) {
	index := -1
	for i := range cmds {
		for _, o := range operands(&cmds[i]) {
			switch on := int(o.Buffer >> bufferShift); {
			case o.Buffer == 0 || on >= len(g.members): // The session rejects an invalid handle.
			case index >= 0 && on != index:
				return 0, fmt.Errorf("submit: %w: command %d uses a buffer of device %d in a list for device %d",
					ErrBuffer, i, on, index)
			default:
				index = on
			}
		}
	}
	return max(index, 0), nil
}

// Submit validates cmds, whose buffers must all be on one device. It waits for that device's previous commands, and
// then starts these. They are billed once they are accepted.
func (g *Group) Submit(cmds []kernel.Command) (kernel.Event, error) {
	index, err := g.deviceOf(cmds)
	if err != nil {
		return 0, err
	}
	m := g.members[index]
	m.mu.Lock()
	cost, picos, err := m.stageLocked(cmds)
	if err != nil {
		m.mu.Unlock()
		return 0, err
	}
	m.list = append(m.list[:0], cmds...)
	g.count(picos, kernel.Spent{FLOP: cost.FLOP, Bytes: cost.Bytes, Relaxed: m.spent.Relaxed})
	go func() { // Close waits for this goroutine by taking the session's mutex.
		defer m.mu.Unlock()
		_, err := m.launchLocked(m.list, cost)
		if m.err == nil {
			m.err = err
		}
	}()
	g.event++
	return kernel.Event(index)<<eventShift | g.event, nil
}

func (g *Group) count(picos uint64, s kernel.Spent) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.picos += picos
	g.spent.FLOP += s.FLOP
	g.spent.Bytes += s.Bytes
	g.spent.Relaxed = g.spent.Relaxed || s.Relaxed
}

// Wait blocks until the device of ev has finished its commands.
func (g *Group) Wait(_ context.Context, ev kernel.Event) error {
	index, n := int(ev>>eventShift), ev%(1<<eventShift)
	if index >= len(g.members) || n == 0 || n > g.event {
		return fmt.Errorf("wait: event %d was not submitted", ev)
	}
	m := g.members[index]
	if err := cmp.Or(m.await(), m.d.await(&m.share, allEvents)); err != nil {
		return fmt.Errorf("wait: %w", err)
	}
	return nil
}

// Spent returns the usage of all devices together. It does not wait for them.
func (g *Group) Spent() kernel.Spent {
	g.mu.Lock()
	defer g.mu.Unlock()
	spent := g.spent
	spent.Work = g.picos / 1000
	for _, m := range g.members {
		spent.Busy += m.share.busy.Load()
	}
	return spent
}

// Save is like Session.Save. It waits for all devices.
func (g *Group) Save() kernel.Held {
	h := kernel.Held{Last: g.last, Event: g.event}
	for _, m := range g.members {
		h.Buffers = append(h.Buffers, m.Save().Buffers...)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	h.Picos, h.FLOP, h.Bytes, h.Relaxed = g.picos, g.spent.FLOP, g.spent.Bytes, g.spent.Relaxed
	return h
}

// Restore is like Session.Restore. Each buffer returns to the device with the index that it had.
func (g *Group) Restore(h kernel.Held, fill func(name string, off uint64, p []byte) error) error {
	for i, m := range g.members {
		own := slices.DeleteFunc(slices.Clone(h.Buffers), func(b kernel.HeldBuffer) bool {
			return g.memberOf(b.Handle) != m
		})
		last := kernel.Buffer(i)<<bufferShift | h.Last%(1<<bufferShift)
		if err := m.Restore(kernel.Held{Last: last, Buffers: own}, fill); err != nil {
			return err
		}
	}
	g.last, g.event = h.Last, h.Event
	g.count(h.Picos, kernel.Spent{FLOP: h.FLOP, Bytes: h.Bytes, Relaxed: h.Relaxed})
	return nil
}

// Close interrupts the running commands, then zeroes and frees all of the group's buffers.
func (g *Group) Close() (err error) {
	for _, m := range g.members {
		m.once.Do(func() { close(m.stop) })
	}
	for _, m := range g.members {
		err = errors.Join(err, m.Close())
	}
	return err
}
