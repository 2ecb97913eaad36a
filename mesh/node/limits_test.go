package node_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/provider/policy"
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
