package cmd

import (
	"testing"
	"time"

	"idlemesh/gpu/profile"
	"idlemesh/ledger/record"
)

func TestProfilePricesEachTaskAtItsOwnRate(t *testing.T) {
	const hour = uint64(time.Hour)
	run := profile.Run{Fuel: 10 * hour, Kernels: []profile.Kernel{{Name: "fill"}, {Name: "gemm", Busy: 1, Work: 2 * hour}}}
	v := sumProfiles([]taskProfile{{run, 1}, {run, 2}}, record.Params{GuestDiv: 10})
	if v.Kernels[0].Name != "gemm" || v.Kernels[0].Cost != 6e6 || v.Wasm.Cost != 3e6 {
		t.Errorf("got %+v", v)
	}
}
