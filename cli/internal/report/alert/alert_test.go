package alert

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"io"
	"iter"
	"net"
	"net/http"
	"net/http/httptest"
	"net/mail"
	"net/textproto"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/provider/history"
	"idlemesh/mesh/wire"
)

const (
	start  record.Millis = 1_800_000_000_000
	hour                 = 3_600_000
	secret               = "MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw" // from the Standard Webhooks example
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func sign[T record.Record](v T) record.Signed[T] {
	return must(record.Sign(ed25519.NewKeyFromSeed(make([]byte, 32)), v))
}

// A home is a fake mesh with one node and one job at a time. Its watcher is restarted from saved state before every
// check.
type home struct {
	*testing.T
	Watcher
	dir    string
	now    record.Millis
	online bool
	rows   []wire.Row
	owed   []wire.OpenDraw
}

func newHome(t *testing.T, config string) *home {
	h := &home{
		T: t, Config: must(Parse([]byte(config))), Account: record.NodeID{1}, Node: record.NodeID{2},
		dir: t.TempDir(), now: start,
	}
	h.expect(0)
	return h
}

func (h *home) Nodes(context.Context) iter.Seq2[wire.NodeInfo, error] {
	return func(yield func(wire.NodeInfo, error) bool) { _ = h.online && yield(wire.NodeInfo{ID: h.Node}, nil) }
}

func (h *home) Query(_ context.Context, q wire.QueryRequest) iter.Seq2[wire.Row, error] {
	return func(yield func(wire.Row, error) bool) {
		if q.Reverse {
			q.From = uint64(len(h.rows) - 1)
		}
		for _, r := range h.rows[q.From:] {
			if _, err := r.Open(q.Kind); err == nil && (!q.Whole || len(r.Moves) > 0) && !yield(r, nil) {
				return
			}
		}
	}
}

func (h *home) post(e record.Entry, moves ...wire.Move) {
	h.rows = append(h.rows, wire.Row{
		Index: uint64(len(h.rows)), Time: h.now, Entry: sign(e).Raw(), Job: record.Ref{7}, Pays: true, Moves: moves,
	})
}

func (h *home) addHistory(l history.Line) {
	l.At = h.now
	must(0, history.Append(h.dir, l))
}

// expect advances time and checks twice. The new alerts must contain the given substrings, in order.
func (h *home) expect(after record.Millis, want ...string) {
	h.Helper()
	h.now += after
	old := len(h.State.Notices)
	for range 2 {
		var kept State
		must(0, json.Unmarshal(must(json.Marshal(h.State)), &kept))
		h.State = kept
		must(0, errors.Join(h.LookAtDevice(h.dir, h.now), h.LookAtMesh(h.Context(), h, h.now)))
	}
	got := h.State.Notices[old:]
	for i := range max(len(got), len(want)) {
		if len(got) != len(want) || !strings.Contains(got[i].Text, want[i]) {
			h.Fatalf("alerts %v, want %q", got, want)
		}
	}
}

func TestNodeAlerts(t *testing.T) {
	h, unsold := newHome(t, "desktop: true"), history.Line{Offered: 1}
	h.expect(hour) // The node was never online, so no offline alert is raised.
	for range 2 {
		h.online = true
		h.addHistory(unsold)
		h.expect(23 * hour)
		h.addHistory(unsold)
		h.expect(hour)
		h.addHistory(unsold)
		h.expect(hour, "has had no task")
		h.addHistory(unsold)
		h.addHistory(history.Line{Offered: 1, Sold: 1, Hot: 93, Overdue: 5000})
		h.expect(1, "93 °C", "did not hand")
		h.online = false
		h.Unreachable(h.now)
		h.expect(299_000)
		h.expect(1000, "offline")
		h.expect(hour)
	}
}

func TestMoneyAlerts(t *testing.T) {
	h := newHome(t, "desktop: true\nbudget: 0.000125")
	pay := func(a record.Amount) {
		h.post(record.Entry{Kind: record.TypeSettle,
			Settle: &record.Settle{Receipt: sign(record.Receipt{End: record.Exited}),
				Voucher: sign(record.Voucher{Amount: a})}}, wire.Move{Account: "escrow:j", Debit: a})
	}
	submit := func() {
		h.post(record.Entry{Kind: record.TypeJob, Job: new(sign(record.Job{}))},
			wire.Move{Account: "tenant:t", Debit: 100}, wire.Move{Account: "escrow:j", Credit: 100})
	}
	end := record.Entry{Kind: record.TypeClose, Close: &record.Close{Why: record.Unaffordable}}
	submit()
	pay(49)
	h.expect(1, "paid 0.000049")
	pay(1)
	h.expect(1, "50 % of its")
	pay(30)
	h.expect(1, "50 % of the budget for 2027-01", "80 % of its")
	pay(20)
	h.expect(1, "80 % of the", "100 % of its")
	h.post(end)
	h.expect(24*hour, "0.000051 cr for 3", "ended (out-of-funds)")
	submit()
	pay(25)
	h.post(end, wire.Move{Account: "tenant:t", Credit: 75}, wire.Move{Account: "escrow:j", Debit: 75})
	h.expect(1, "100 % of the", "for 0.000025")
	h.Config.Kinds = []string{Budget}
	h.expect(30 * 24 * hour)
	pay(70)
	h.expect(1, "50 % of the budget for 2027-02")
}

func TestObjectiveMissed(t *testing.T) {
	h := newHome(t, "desktop: true")
	for start, want := range map[record.Millis][]string{
		1000: nil, 1001: {"missed start-within: you paid 0.900 of 1.000"},
	} {
		r := sign(record.Reservation{
			Price: record.Credit, Promised: record.Objectives{Availability: 1e6, StartWithin: 1000},
		})
		h.post(record.Entry{Kind: record.TypeBooking, Booking: &record.Booking{Node: r, Tenant: r}}, wire.Move{})
		h.expect(hour)
		end := record.BookingEnd{
			Reservation: r.Ref(), Measured: &record.Objectives{Availability: 1e6, StartWithin: start},
		}
		h.post(record.Entry{Kind: record.TypeBookingEnd, BookingEnd: &end}, wire.Move{})
		h.expect(1, want...)
	}
}

// mailServer starts an SMTP server that accepts every message, and returns its address.
func mailServer(t *testing.T, mails chan<- string) string {
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	t.Cleanup(func() { l.Close() })
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			c := textproto.NewConn(conn)
			for reply := "220 hello"; err == nil && c.PrintfLine("%s", reply) == nil; {
				var line string
				line, err = c.ReadLine()
				reply = "250 ok"
				if line == "AUTH PLAIN AG1lAHB3" {
					reply = "235 ok"
				} else if line == "DATA" && c.PrintfLine("354 go on") == nil {
					mails <- string(must(c.ReadDotBytes()))
				}
			}
			c.Close()
		}
	}()
	return l.Addr().String()
}

func TestEachChannelReceivesAlertOnce(t *testing.T) {
	key := must((&Webhook{"https://example.org", "whsec_" + secret}).key())
	if got := signature(key, "msg_p5jXN8AQM9LWM0D4loKWxJek", "1614265330",
		[]byte(`{"test": 2432232314}`)); got != "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=" {
		t.Errorf("got signature %s for the published example", got)
	}
	var calls atomic.Int32
	hook := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		want := signature(key, r.Header.Get("webhook-id"), r.Header.Get("webhook-timestamp"), must(io.ReadAll(r.Body)))
		if calls.Add(1) == 1 || r.Header.Get("webhook-signature") != want {
			http.Redirect(w, r, "/login", http.StatusFound)
		}
	}))
	defer hook.Close()
	mails := make(chan string, 9)
	h := newHome(t, "webhook: {url: '"+hook.URL+"', secret: "+secret+
		"}\nmail: {to: Zoë <z@example.org>, user: me, password: pw, server: '"+mailServer(t, mails)+"'}")
	h.addHistory(history.Line{Hot: 93})
	h.expect(1, "hot")
	if err := h.Deliver(t.Context(), start.Time(), func() error {
		return io.ErrShortWrite
	}); err == nil || len(mails) > 0 {
		t.Fatal("an alert was sent although saving the state failed")
	}
	for i, after := range []time.Duration{0, 0, time.Minute, time.Hour} {
		err := h.Deliver(t.Context(), start.Time().Add(after), func() error { return nil })
		h.expect(0)
		if (err != nil) != (i == 0) || int(calls.Load()) != 1+i/2 || len(mails) != 1 {
			t.Fatalf("round %d: %v, %d calls, %d mails", i, err, calls.Load(), len(mails))
		}
	}
	m := must(mail.ReadMessage(strings.NewReader(<-mails)))
	if body := must(io.ReadAll(m.Body)); must(m.Header.AddressList("To"))[0].Name != "Zoë" ||
		!strings.Contains(string(body), "93 °C") {
		t.Errorf("%v\n%s", m.Header, body)
	}
}

func TestParseRejectsInvalidConfig(t *testing.T) {
	for text, want := range map[string]string{"": "no channel", "desktpo: true": "line 1: unknown key desktpo",
		"kinds: [hot]":   "too-hot",
		"command: ls -l": "a list", "idle-after: 1": "1s or 1min", "budget: much": "budget", "nodes: [x]": "nodes",
		"desktop: true\nidle-after: -1s": "negative",
		"mail: {server: x}":              "HOST:PORT", `mail: {server: "x:1", to: "a@b\nBcc: c@d"}`: "to:",
		"webhook: {url: x}": "url", "webhook: {url: 'http://x'}": "secret"} {
		if _, err := Parse([]byte(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}

func (h *home) Undelivered(context.Context, record.NodeID) ([]wire.OpenDraw, error) {
	return h.owed, nil
}

func TestUndeliveredWorkIsReportedTwice(t *testing.T) {
	h := newHome(t, "desktop: true")
	h.owed = []wire.OpenDraw{{Deadline: h.now + record.DeliveryPeriod}}
	h.expect(hour / 2)
	h.expect(hour/2, "1 undelivered task")
	h.expect(22 * 24 * hour)
	h.expect(24*hour, "1 undelivered task")
	h.expect(24 * hour)
}

func TestDurationsAreReadAsTyped(t *testing.T) {
	c, err := Parse([]byte("desktop: true\nidle-after: 2 days\noffline-after:\npayout-every: 1w"))
	if err != nil || c.IdleAfter != 48*time.Hour || c.OfflineAfter != 5*time.Minute || c.PayoutEvery != 168*time.Hour {
		t.Errorf("got %+v and %v", c, err)
	}
}
