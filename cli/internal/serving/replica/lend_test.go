package replica

import (
	"bytes"
	"context"
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fxamacker/cbor/v2"

	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/ledger/record"
)

// runFixture runs a fixture with one node in real time, which sockets need. It borrows from a lender if it can.
func runFixture(t *testing.T, lender string) (w *fixture, stop func()) {
	w = &fixture{t: t, nodes: make([]node, 1), entries: []catalogue.Entry{entry("m", "v1")}}
	launch := func(ctx context.Context, e *catalogue.Entry, avoid []record.NodeID) (Job, error) {
		if job, ok := Borrow(ctx, lender, e, avoid); ok {
			return job, nil
		}
		return w.start(ctx, e, avoid)
	}
	w.Pool = New(func() []catalogue.Entry { return w.entries }, launch, Config{Log: slog.New(slog.DiscardHandler)})
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { w.Run(ctx) })
	stop = func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(stop)
	return w, stop
}

func TestBorrowedReplicaAnswersUntilItsLenderStops(t *testing.T) {
	lender, stopLender := runFixture(t, "")
	server := httptest.NewServer(lender.Lend())
	t.Cleanup(server.Close)
	<-lender.ask("m", "", 1)
	if _, ok := Borrow(t.Context(), server.URL, new(entry("m", "v2")), nil); ok {
		t.Error("another version of the model was lent")
	}
	borrower, _ := runFixture(t, server.URL)
	for range 6 { // The replica has four slots.
		borrower.ask("m", "", 5)
	}
	borrower.answers.Wait()
	borrower.want()
	lent, _ := lender.Loans()
	if _, borrowed := borrower.Loans(); lent != 30 || borrowed != 30 {
		t.Errorf("%d picocredits were lent and %d borrowed, want 30", lent, borrowed)
	}

	borrower.ask("m", "", 200)
	for lent == 30 {
		time.Sleep(step)
		lent, _ = lender.Loans()
	}
	stopLender()
	borrower.answers.Wait()
	borrower.want("v1")
}

// A wantedNode holds the number of the node for which a job waits.
type wantedNode struct{ atomic.Uint32 }

func (n *wantedNode) Wanted(context.Context) []record.NodeID {
	return []record.NodeID{{byte(n.Load())}}
}

func TestIdleReplicaYieldsToAWaitingJob(t *testing.T) {
	for _, minimum := range []int{0, 1} {
		var wanted wantedNode
		withFixture(t, 1, Config{Min: minimum, Demand: &wanted}, func(t *testing.T, w *fixture) {
			<-w.ask("m", "", 5)
			time.Sleep(time.Minute)
			w.want("v1") // The job waits for another node.
			wanted.Store(1)
			<-w.ask("m", "", 1000)
			w.want("v1")
			time.Sleep(5 * time.Second)
			w.want([]string{"v1"}[:minimum]...)
		})
	}
}

func FuzzLend(f *testing.F) {
	model, _ := json.Marshal(entry("m", "v1"))
	seed, _ := cbor.Marshal(loanRequest{Model: model})
	f.Add(seed)
	list := func() []catalogue.Entry { return []catalogue.Entry{entry("m", "v1")} }
	handler := New(list, nil, Config{}).Lend()
	f.Fuzz(func(t *testing.T, body []byte) {
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, httptest.NewRequest(http.MethodPost, streamPath, bytes.NewReader(body)))
		var reply loanReply
		if w.Code == http.StatusOK && (cbor.Unmarshal(w.Body.Bytes(), &reply) != nil || reply.Error == "") {
			t.Errorf("a pool without replicas replied %+v", reply)
		}
	})
}
