package reservation

import (
	"context"
	"errors"
	"os"
	"slices"
	"time"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/gateway/internal/follower"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

// probeInterval is the pause between two probes of a reserved node.
const probeInterval = time.Second

func (s *Service) probe(ctx context.Context, node record.NodeID, ref record.Ref) bool {
	ctx, cancel := context.WithTimeout(ctx, env.ProbeTimeout)
	defer cancel()
	_, err := wire.Call(ctx, s.env.Open, node, wire.Attend, wire.AttendRequest{Reservation: ref})
	return err == nil
}

// Supervise starts measuring this gateway's reservations when their windows open, and ends them afterwards.
// It also cancels reservations that any gateway has abandoned.
func (s *Service) Supervise() {
	for _, b := range s.list() {
		abandoned := s.env.Now() > b.Window.Until+account.Abandoned
		if (b.Gateway == s.env.ID && s.env.Now() >= b.Window.From || abandoned) && !b.supervised.Swap(true) {
			s.env.Work.Go(func(ctx context.Context) {
				end := record.BookingEnd{Reservation: b.ref}
				if !abandoned {
					end.Measured = new(s.measure(ctx, b))
				}
				// Retry, because the ledger's clock may lag behind this node's.
				for on := ctx.Err() == nil; on && !b.ended.Load(); on = delay.Sleep(ctx, probeInterval) {
					_ = s.env.Ledger.Write(ctx, record.Entry{
						Kind: record.TypeBookingEnd, Idem: follower.Idem("end", b.ref), BookingEnd: &end,
					})
				}
				if b.ended.Load() {
					os.Remove(s.meterFile(b)) // the file may not exist
				}
			})
		}
	}
}

func (s *Service) meterFile(b *booking) string { return s.env.Path("reservation-" + b.ref.String()) }

// measure probes the reserved node every second until the window closes, and returns the service levels it observed.
// After a restart it resumes from the meter file, once providers have had time to reconnect.
func (s *Service) measure(ctx context.Context, b *booking) record.Objectives {
	kept, _ := os.ReadFile(s.meterFile(b))
	var was market.Meter
	if record.Decode(kept, &was) == nil {
		s.mu.Lock()
		b.meter = was
		s.mu.Unlock()
		delay.Sleep(ctx, env.ReconnectWait)
	}
	for last := s.env.Now(); last < b.Window.Until && !b.ended.Load() && delay.Sleep(ctx, probeInterval); {
		available := s.probe(ctx, b.Node, b.ref) && s.advertises(b.Node, b.Device) || ctx.Err() != nil
		now, idle := min(s.env.Now(), b.Window.Until), !s.jobs.RunsOn(b.Tenant, b.Node)
		s.mu.Lock()
		b.meter.Pass(min(now-last, record.Span(probeInterval+env.ProbeTimeout)), available,
			idle && b.lastDemand >= last && b.lastLease < last, b.Promised.StartWithin)
		state, err := record.Encode(b.meter)
		s.mu.Unlock()
		last = now
		if s.env.Dir != "" && !slices.Equal(state, kept) {
			if kept, err = state, errors.Join(err, env.WriteFile(s.meterFile(b), state)); err != nil {
				s.env.Log.Warn("cannot persist reservation measurements",
					"reservation", b.ref.ReservationID(), "err", err)
			}
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return b.meter.Measured(b.Window)
}
