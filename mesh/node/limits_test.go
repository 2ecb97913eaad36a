package node_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/policy"
	"idlemesh/mesh/wire"
)

// smallDisk returns the cheapest provider, which has 2 GiB of disk.
func smallDisk() *meshtest.Node {
	s := seller(10, 0)
	s.Config.Policy.Limits = policy.Limits{Disk: 2 << 30}
	return s
}

// needingDisk returns a job whose input and outputs exceed the room of smallDisk by the given bytes.
func needingDisk(excess int) client.Request {
	const inputs = 4 << 20 // The module and the input are rounded up to this.
	r := inputJob(1, 1, randomInput(inputs-1<<19))
	r.Limits.Output = uint64(int(smallDisk().Config.Policy.Limits.Data()) - inputs + excess)
	return r
}

func TestJobThatNeedsMoreDiskGoesToAnotherProvider(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		small, large := smallDisk(), seller(20, 0)
		m := meshtest.New(t, small, large)
		c := m.FundedClient()
		// The small one goes first, because a finished task gives its provider the better reputation.
		for excess, want := range []*meshtest.Node{small, large} {
			settled := first(watchToEnd(t, c, submit(t, c, needingDisk(excess))), wire.Settled)
			if settled.Receipt.By() != want.ID() || settled.Attempt != 1 {
				t.Errorf("%d bytes too many: attempt %d ran on the small disk: %v",
					excess, settled.Attempt, settled.Receipt.By() == small.ID())
			}
		}
	})
}

func TestJobThatFitsNoDiskIsRefusedBeforeItsUpload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := meshtest.New(t, smallDisk()).FundedClient()
		time.Sleep(time.Minute)
		r := needingDisk(1)
		r.Preflight = true
		_, err := c.Submit(t.Context(), r)
		if !wire.Is(err, wire.NoMatch) || !strings.Contains(err.Error(), "needs disk") {
			t.Errorf("Submit = %v, want a refusal that names the disk", err)
		}
	})
}

// Each job fits the disk alone, but not beside the other's input.
func TestJobsWaitForDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		small := smallDisk()
		small.Config.Policy.Slots = 2
		m := meshtest.New(t, small)
		c, owner := m.FundedClient(), m.Client(small.Key, small)
		r := needingDisk(-1 << 20)
		r.Module = meshtest.Guest{Steps: 20, Pause: time.Second}.Wasm()
		jobs := []record.Ref{submit(t, c, r), submit(t, c, r)}
		time.Sleep(10 * time.Second)
		if running := orFatal(owner.Activity(t.Context(), small.ID()))(t).Tasks; len(running) != 1 {
			t.Errorf("%d tasks run, want one", len(running))
		}
		for _, job := range jobs {
			succeed(t, c, job, 1)
		}
	})
}

func TestNodeReportsANewerReleaseOfItsMesh(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		home := seller(10, 0)
		home.Config.Version = "v1.2.0"
		m := meshtest.New(t, home)
		for _, release := range []string{"v1.10.0", "v1.2.0"} {
			m.Gate.Stop()
			m.Gate.Config.Version = release
			m.Gate.Start()
			time.Sleep(11 * time.Minute)
			problems := home.Problems()
			reported := len(problems) == 1 && problems[0].Kind == wire.ProblemOutdated && !problems[0].Blocking &&
				strings.Contains(problems[0].Detail, release)
			if reported != (release != home.Config.Version) || !reported && len(problems) > 0 {
				t.Errorf("with a gateway at %s: %+v", release, problems)
			}
		}
	})
}
