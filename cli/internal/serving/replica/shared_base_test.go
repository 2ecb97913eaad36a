package replica

import (
	"os"
	"testing"
	"time"

	"idlemesh/cli/internal/serving/apikey"
	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/gpu/model/protocol"
)

// adapted returns a model of one common base. The model m has no adapter.
func adapted(t *testing.T, name string) catalogue.Entry {
	info, err := os.Stat("shared_base_test.go")
	if err != nil {
		t.Fatal(err)
	}
	e, f := entry(name, name), catalogue.File{Path: info.Name(), Size: info.Size(), Modified: info.ModTime().UnixNano()}
	e.Files = []catalogue.File{f}
	if name != "m" {
		e.Adapter = &f
	}
	return e
}

func (w *fixture) offer(names ...string) {
	w.with(func() {
		w.entries = nil
		for _, name := range names {
			w.entries = append(w.entries, adapted(w.t, name))
		}
	})
	w.reload()
}

// wantAdapter submits a request, and checks which adapter the module is asked for.
func (w *fixture) wantAdapter(model string, want int) {
	g, err := w.Submit(model, "", []protocol.Request{{MaxTokens: 1}}, func(apikey.Picocredits) error { return nil })
	if err != nil {
		w.t.Fatal(err)
	}
	w.answers.Go(func() {
		defer g.Close()
		events, err := g.Next(w.t.Context(), nil)
		if err != nil || events[0].Model.Name != model || events[0].Prompt != want {
			w.t.Errorf("%s: %+v, %v; want adapter %d", model, events, err, want)
		}
	})
}

func TestAdaptersShareOneReplica(t *testing.T) {
	withFixture(t, 3, Config{ShareBases: true}, func(t *testing.T, w *fixture) {
		w.offer("m", "a", "b")
		for i, name := range []string{"m", "a", "b"} {
			w.wantAdapter(name, i)
		}
		w.answers.Wait()
		w.want("m")
		if len(w.Models()) != 3 || w.Models()[1].Replicas != 1 || w.Rate("b") == 0 {
			t.Errorf("the models are %+v", w.Models())
		}
	})
}

func TestRequestsKeepTheirAdapterWhileOthersComeAndGo(t *testing.T) {
	withFixture(t, 3, Config{ShareBases: true}, func(t *testing.T, w *fixture) {
		w.offer("a")
		w.ask("a", "", 300)
		time.Sleep(20 * step)
		w.offer("m", "a", "b")
		w.wantAdapter("m", 0) // The running replica applies a's adapter to every request.
		w.wantAdapter("b", 2)
		w.offer("m", "a")
		w.answers.Wait()
		w.wantAdapter("a", 1)
		w.answers.Wait()
	})
}

func TestChangedAdapterGetsItsOwnReplica(t *testing.T) {
	changed := adapted(t, "b")
	changed.Adapter.Size++
	all := catalogue.ShareBases([]catalogue.Entry{changed, adapted(t, "m"), adapted(t, "a")})
	if len(all) != 2 || len(all[0].Members()) != 1 || all[1].Memory == 0 {
		t.Errorf("got %+v", all)
	}
}
