package localnode

import (
	"context"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
)

func TestNextCommandAnnouncesRejectedResultOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		faulty, sound := new(meshtest.Node), new(meshtest.Node)
		faulty.Config.Workers.Start = meshtest.FlipBit(5).Start
		faulty.Config.Workers.Device, sound.Config.Workers.Device = "cpu", "cpu"
		faulty.Config.Policy.Floor, sound.Config.Policy.Floor = 1, record.Credit/10
		m := meshtest.NewLayout(t, meshtest.Layout{Keepers: 1, Gateways: 1}, faulty, sound)
		cl, home := m.FundedClient(), t.TempDir()
		command := func(home string, cl *client.Client, stderr io.Writer) {
			use := User{Home: home}.withRejections(term.Terminal{Err: stderr},
				func(context.Context, *client.Client) error { return nil })
			if err := use(t.Context(), cl); err != nil {
				t.Fatal(err)
			}
		}
		var before, next, later, stranger strings.Builder
		command(home, cl, &before)

		program, _ := meshtest.Adder(2, 100)
		job, err := cl.Submit(t.Context(), client.Request{Module: program.Wasm(), MaxPrice: meshtest.Price, Verify: true})
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Minute)
		command(home, cl, io.Discard)
		command(home, cl, &next)
		command(home, cl, &later)
		command(t.TempDir(), m.Client(faulty.Key), &stranger)
		if !strings.Contains(next.String(), "rejected a result of job "+job.Job.JobID()) {
			t.Errorf("the next command printed %q", &next)
		}
		if others := before.String() + later.String() + stranger.String(); others != "" {
			t.Errorf("other commands printed %q", others)
		}

		m.Gate.Stop()
		begin := time.Now()
		command(home, cl, &later)
		if waited := time.Since(begin); waited > rejectionsWait {
			t.Errorf("without a keeper, a command waited for %v", waited)
		}
	})
}
