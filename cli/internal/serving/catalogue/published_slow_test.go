//go:build slow

package catalogue

import (
	"os"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

func published(t *testing.T, cl *client.Client) []Published {
	t.Helper()
	all, err := ListPublished(t.Context(), cl, func(err error) { t.Error(err) })
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// Slow: It transfers a model as simulated QUIC packets.
func TestMembersUseAPublishedModelWithoutItsFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, e := meshtest.NewGateways(t, 2, &meshtest.Node{}), smallEntry(t)
		publisher, member := m.FundedClient(), m.Client(meshtest.NewKey(t))
		if _, err := e.Publish(t.Context(), member, nil, nil); !wire.Is(err, wire.Funds) {
			t.Errorf("publishing without credits gave %v", err)
		}
		if _, err := e.Publish(t.Context(), publisher, []DeviceStats{{PerSecond: 7}}, nil); err != nil {
			t.Fatal(err)
		}
		if _, err := publisher.Deposit(t.Context(), member.ID(), 5*meshtest.Price, "member"); err != nil {
			t.Fatal(err)
		}
		os.Remove(e.Files[0].Path)
		m.Gate.Crash()
		m.Gate.Restart()
		m.Keepers[0].Crash()
		time.Sleep(time.Minute)
		all := Select(published(t, member), publisher.ID().Short()+"/m")
		if len(all) != 1 || all[0].Entry.Licence != "mit" || all[0].Stats.Figures[0].PerSecond != 7 {
			t.Fatalf("the restarted gateway lists %+v", all)
		}
		inputs, err := all[0].Entry.WholeInputs(t.Context(), member)
		if err != nil || len(inputs) != 3 {
			t.Fatal(inputs, err)
		}
		job := client.Request{Module: meshtest.Guest{Steps: 1}.Wasm(), Inputs: inputs, MaxPrice: meshtest.Price}
		if _, err := member.Submit(t.Context(), job); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if warm := published(t, member)[0].Stats.Warm; len(warm) != 1 || warm[0].Cached != 1 {
			t.Errorf("the model is warm on %+v", warm)
		}
		m.Keepers[0].Restart()
		time.Sleep(time.Minute)
		if err := member.Unpublish(t.Context(), "m"); !wire.Is(err, wire.NotFound) {
			t.Errorf("withdrawing another key's model gave %v", err)
		}
		if err := publisher.Unpublish(t.Context(), "m"); err != nil || len(published(t, member)) > 0 {
			t.Errorf("the model is still listed: %v", err)
		}
		if _, err := all[0].Entry.WholeInputs(t.Context(), member); err == nil {
			t.Error("a withdrawn model still has inputs")
		}
	})
}
