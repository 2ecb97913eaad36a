package jobspec

import (
	"maps"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/cli/internal/fitting"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/market"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
)

// runJob runs a job that needs some device memory as submit would, and returns its refusal or nil.
func runJob(t *testing.T, cl *client.Client, flags flagSet, need uint64, preflight bool) error {
	d := flags.read(t)
	d.Module, d.Preflight = meshtest.Guest{}.Wasm(), preflight
	memory := fitting.MemoryNeed{Bytes: need, What: "the tensors", Remedies: func(uint64) []string { return nil }}
	if _, err := memory.Reserve(t.Context(), cl, &d.Request); err != nil {
		return err
	}
	admitted, err := cl.Submit(t.Context(), d.Request)
	if err != nil {
		return err
	}
	for e, err := range cl.Watch(t.Context(), admitted.Job, false) {
		if err != nil {
			t.Fatal(err)
		}
		if e.Err != nil {
			return e.Err
		}
	}
	return nil
}

// The hint for a task's memory leaves the size to the message.
var grantedMemory = regexp.MustCompile(`\((--memory \w+)\)`)

func TestFollowingTheAdviceOfAMesh(t *testing.T) {
	const small, large = 1 << 30, 3 << 30
	cpu := func(memory uint64, p policy.Policy) *meshtest.Node {
		n := new(meshtest.Node)
		n.Config.Workers.Device, n.Config.Workers.CPUMemory, n.Config.Workers.Memory = "cpu", memory, 2<<30
		n.Config.Policy = p
		n.Config.Policy.Floor = max(p.Floor, 100) // The nodes have the lowest speed, so this is 0.1 credits a GPU-hour.
		return n
	}
	var plain policy.Policy
	for name, tc := range map[string]struct {
		memories []uint64
		policy   policy.Policy // of the last provider
		flags    flagSet
		need     uint64
		names    string // what the first refusal must name
		runs     bool
	}{
		"a wish for memory":     {[]uint64{small}, plain, flagSet{"min-vram": "2GiB"}, 0, "--cpu-memory", true},
		"a need for memory":     {[]uint64{small}, plain, flagSet{}, 1072 << 20, "--cpu-memory 1072MiB", false},
		"a need that is wished": {[]uint64{small}, plain, flagSet{"min-vram": "2GiB"}, 1072 << 20, "--cpu-memory", false},
		"the large node sells another tier": {[]uint64{small, large}, policy.Policy{Tiers: []record.Tier{record.Silver}},
			flagSet{}, 2 << 30, "tiers", true},
		"the large node is too expensive": {[]uint64{small, large}, policy.Policy{Floor: 1e6 * record.Credit},
			flagSet{}, 2 << 30, "floor", false},
		"a low price":      {[]uint64{small}, plain, flagSet{"max-price": "0.001"}, 0, "floor", true},
		"a task's memory":  {[]uint64{small}, plain, flagSet{"memory": "3GiB"}, 0, "--task-memory", true},
		"other tenants":    {[]uint64{small}, policy.Policy{Tenants: []record.NodeID{{1}}}, flagSet{}, 0, "tenants", false},
		"too large a pool": {[]uint64{small}, plain, flagSet{"pool": "3"}, 0, "pool", true},
	} {
		for _, preflight := range []bool{false, true} {
			t.Run(name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					var sellers []*meshtest.Node
					for _, memory := range tc.memories[:len(tc.memories)-1] {
						sellers = append(sellers, cpu(memory, plain))
					}
					sellers = append(sellers, cpu(tc.memories[len(sellers)], tc.policy))
					cl := meshtest.New(t, sellers...).FundedClient()
					time.Sleep(time.Minute)
					flags := maps.Clone(tc.flags)
					err := runJob(t, cl, flags, tc.need, preflight)
					if term.Status(err) != term.Codes[wire.NoMatch] {
						t.Fatalf("got %v, want a refusal", err)
					}
					advice := term.Hint(err)
					if !strings.Contains(err.Error()+advice, tc.names) || strings.HasSuffix(advice, market.NoFlagHelps) == tc.runs {
						t.Fatalf("the refusal is %q, with the advice %q", err, advice)
					}
					if advice == wire.HintTaskMemory {
						advice = grantedMemory.FindStringSubmatch(err.Error())[1]
					}
					if flags.follow(advice) != tc.runs {
						t.Fatalf("cannot follow %q", advice)
					}
					if again := runJob(t, cl, flags, tc.need, preflight); tc.runs && again != nil {
						t.Errorf("after %q and the advice %q, the job fails with %q", err, advice, again)
					}
				})
			})
		}
	}
}
