package alert

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/provider/history"
	"idlemesh/mesh/wire"
)

// A Mesh is the part of client.Client that a Watcher needs. The alert Undelivered also needs the client's method of
// that name.
type Mesh interface {
	Query(context.Context, wire.QueryRequest) iter.Seq2[wire.Row, error]
	Nodes(context.Context) iter.Seq2[wire.NodeInfo, error]
}

// A Watcher raises the alerts of one home. It is not safe for concurrent use.
type Watcher struct {
	Config        Config
	State         State
	Account, Node record.NodeID
	// InTeam says that the mesh is a team, so that no alert speaks of money.
	InTeam bool

	backoffs map[string]backoff
}

// priced formats the part of an alert that speaks of money. It returns "" in a team.
func (w *Watcher) priced(format string, a ...any) string {
	if w.InTeam {
		return ""
	}
	return fmt.Sprintf(format, a...)
}

// State is what a Watcher must persist across restarts. Starting from the zero value, it raises no alerts for events
// before its first check.
type State struct {
	Began   record.Millis `json:"began_ms"`
	Notices []Notice      `json:"alerts"`

	// History is the time up to which the device history has been processed.
	History record.Millis                       `json:"history_ms"`
	Idle    lastingCondition                    `json:"idle"`
	Offline map[record.NodeID]*lastingCondition `json:"offline"` // nodes that are configured or were ever online
	Payouts map[record.NodeID]*payouts          `json:"payouts"`

	Next         uint64                            `json:"next_entry"`   // next ledger index to read for the account
	NextChecks   [2]uint64                         `json:"next_checks"`  // for the account and the node
	Jobs         map[record.Ref]*spending          `json:"jobs"`         // jobs that have not ended
	Reservations map[record.Ref]record.Reservation `json:"reservations"` // reservations that have not ended
	Month        string                            `json:"month"`
	Spent        spending                          `json:"spent"` // spending in Month

	// Deliveries is when the watcher last looked for undelivered work.
	Deliveries record.Millis `json:"deliveries_ms,omitempty"`
}

// A lastingCondition raises one alert once a condition has held for long enough.
type lastingCondition struct {
	Since record.Millis `json:"since_ms"`
	Told  bool          `json:"told"`
}

func (s *lastingCondition) due(holds bool, now record.Millis, after time.Duration) bool {
	if !holds {
		*s = lastingCondition{}
		return false
	}
	s.Since = cmp.Or(s.Since, now)
	due := !s.Told && now-s.Since >= record.Span(after)
	s.Told = s.Told || due
	return due
}

func (w *Watcher) begin(now record.Millis) {
	s := &w.State
	s.Began, s.History = cmp.Or(s.Began, now), cmp.Or(s.History, now)
	if s.Offline == nil || s.Payouts == nil || s.Jobs == nil || s.Reservations == nil {
		s.Reservations = map[record.Ref]record.Reservation{}
		s.Offline, s.Payouts, s.Jobs = map[record.NodeID]*lastingCondition{}, map[record.NodeID]*payouts{},
			map[record.Ref]*spending{}
	}
}

// LookAtDevice reads the node's device history in dir and raises any resulting alerts.
func (w *Watcher) LookAtDevice(dir string, now record.Millis) error {
	w.begin(now)
	lines, err := history.Read(dir, w.State.History)
	for _, l := range lines {
		w.State.History = max(w.State.History, l.At+1)
		if l.Hot > 0 {
			w.raise(TooHot, w.Node, l.At, "node %s is too hot: %d °C · meshctl node status", w.Node.Short(), l.Hot)
		}
		if l.Overdue > 0 {
			w.raise(HandBackLate, w.Node, l.At, "node %s did not hand its device back within %s · meshctl node status",
				w.Node.Short(), humanize.Span(l.Overdue))
		}
		if l.Offered > 0 && w.State.Idle.due(l.Sold == 0, l.At, w.Config.IdleAfter) {
			w.raise(Idle, w.Node, l.At, "node %s has had no task for %s · meshctl node explain",
				w.Node.Short(), humanize.Span(l.At-w.State.Idle.Since))
		}
	}
	return err
}

// LookAtMesh reads the ledger and the gateway's list of connected nodes, and raises any resulting alerts.
func (w *Watcher) LookAtMesh(ctx context.Context, m Mesh, now record.Millis) error {
	w.begin(now)
	online := map[record.NodeID]bool{}
	for n, err := range m.Nodes(ctx) {
		if err != nil {
			return err
		}
		online[n.ID] = true
	}
	for _, id := range w.nodes() {
		w.connected(id, online[id], now, "its gateway has had no contact with it")
	}
	for _, id := range w.nodes() {
		if err := w.checkPayouts(ctx, m, id, now); err != nil {
			return err
		}
	}
	return cmp.Or(w.checkJobs(ctx, m), w.checkFindings(ctx, m), w.checkDeliveries(ctx, m, now))
}

// Unreachable records that no gateway responds. Only the local node counts as offline, because the state of other
// nodes is unknown.
func (w *Watcher) Unreachable(now record.Millis) {
	w.begin(now)
	w.connected(w.Node, false, now, "this machine has been unable to reach a gateway")
}

func (w *Watcher) nodes() []record.NodeID { return append([]record.NodeID{w.Node}, w.Config.Nodes...) }

func (w *Watcher) connected(id record.NodeID, online bool, now record.Millis, why string) {
	s := w.State.Offline[id]
	if s == nil {
		if !online && !slices.Contains(w.Config.Nodes, id) {
			return // The local node has never been online, so this home is not a provider.
		}
		s = &lastingCondition{}
		w.State.Offline[id] = s
	}
	if s.due(!online, now, w.Config.OfflineAfter) {
		w.raise(Offline, id, now, "node %s is offline: %s for %s · meshctl doctor",
			id.Short(), why, humanize.Span(now-s.Since))
	}
}
