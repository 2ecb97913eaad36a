package billingtest

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/node"
	"idlemesh/mesh/provider/policy"
)

type role string

const (
	theTenant  role = "tenant"
	theGateway role = "gateway"
	theKeeper  role = "keeper"
	theSubject role = "subject"
	theOther   role = "other"
	theSpare   role = "spare"
)

// An action is something that a tenant or an owner does, or that happens to a machine.
type action string

const (
	crash      action = "crash"
	switchOff  action = "switch off"
	disconnect action = "disconnect"
	fillDisk   action = "fill the disk"

	pause          action = "pause"
	drain          action = "drain"
	closeWindow    action = "close the window"
	refuseTenant   action = "refuse the tenant"
	refuseTier     action = "refuse the tier"
	raisePrice     action = "raise the price"
	limitResources action = "limit resources"
	freeCaches     action = "free the caches"
	cleanWhileOff  action = "switch off, and free the caches"
)

// A machine is a node with the actions that are in force on it.
type machine struct {
	*meshtest.Node
	role          role
	usual         policy.Policy
	inForce       []action
	isOff         bool
	hasLeft       bool  // an action will never be undone
	wish          uint8 // the last one that the node has confirmed
	crashed, full atomic.Bool
}

func (m *machine) String() string { return string(m.role) }

func (m *machine) isolate(on bool) {
	m.crashed.Store(on)
	m.Cut(on)
}

func (m *machine) has(a action) bool { return slices.Contains(m.inForce, a) }

// perform begins an event's action, and arranges for its end.
func (w *world) perform(e event) {
	m := w.machines[e.target]
	switch {
	case e.target == theTenant:
		w.command(e.action)
		return
	case e.action == freeCaches:
		w.asOwner(m, func(ctx context.Context) error {
			_, err := w.observer.FreeCaches(ctx, m.Key.ID())
			return err
		})
		return
	}
	w.begin(m, e.action)
	if e.action == cleanWhileOff {
		_, err := node.FreeCaches(m.Config.Dir)
		w.must(err)
	}
	undo := func() { w.end(m, e.action) }
	switch e.lasts {
	case forGood:
		m.hasLeft = true
	case forDays:
		w.returns = append(w.returns, undo)
	default:
		w.outages++
		w.after(e.lasts, func() {
			undo()
			w.outages--
		})
	}
}

func (w *world) begin(m *machine, a action) {
	m.inForce = append(m.inForce, a)
	w.enforce(m)
}

func (w *world) end(m *machine, a action) {
	w.logf("%v: end of %q", m, a)
	i := slices.Index(m.inForce, a)
	m.inForce = slices.Delete(m.inForce, i, i+1)
	w.enforce(m)
}

// enforce brings a machine into the state that its actions call for.
func (w *world) enforce(m *machine) {
	m.crashed.Store(m.has(crash))
	m.Cut(m.has(crash) || m.has(disconnect))
	m.full.Store(m.has(fillDisk))
	m.FillDisk(m.has(fillDisk))
	m.Config.Policy = m.policy()
	wasOff := m.isOff
	cannotStart := wasOff && m.Config.Keeper && m.has(fillDisk) // A ledger refuses to open on a full disk.
	m.isOff = m.has(crash) || m.has(switchOff) || m.has(cleanWhileOff) || cannotStart
	switch {
	case m.isOff:
		m.Stop()
		return
	case wasOff:
		m.wish = 0
		m.Start()
	default:
		m.Sell(m.Config.Policy)
	}
	if wish := m.ownerWish(); wish != m.wish {
		w.asOwner(m, func(ctx context.Context) error {
			_, err := w.observer.Wish(ctx, m.Key.ID(), wish)
			if err == nil {
				m.wish = wish
			}
			return err
		})
	}
}

// ownerWish returns the wire.WishRequest.Wish that is in force.
func (m *machine) ownerWish() uint8 {
	const sells, drains, pauses = 0, 1, 2
	switch {
	case m.has(pause):
		return pauses
	case m.has(drain):
		return drains
	}
	return sells
}

// asOwner runs an owner's command if the machine can be reached. The first try may meet a stale connection.
func (w *world) asOwner(m *machine, command func(context.Context) error) {
	for range 5 {
		if m.isOff || m.crashed.Load() || m.has(disconnect) || command(w.t.Context()) == nil {
			return
		}
		time.Sleep(100 * time.Millisecond)
	}
}

func (m *machine) policy() policy.Policy {
	p := m.usual
	for _, a := range m.inForce {
		switch a {
		case closeWindow: // Schedules play shortly after midnight.
			p.Windows = []policy.Weekly{{Days: [7]bool{time.Wednesday: true}, From: 20 * 60, Until: 22 * 60}}
		case refuseTenant:
			p.Tenants = []record.NodeID{{1}}
		case refuseTier:
			p.Tiers = []record.Tier{record.Gold}
		case raisePrice:
			p.Floor, p.DefaultFloor = 2*meshtest.Price, false
		case limitResources:
			p.Limits = policy.Limits{Disk: 2e9, Upload: 125e3, Download: 125e3}
		}
	}
	return p
}
