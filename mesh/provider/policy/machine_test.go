package policy_test

import (
	"testing"

	"idlemesh/mesh/provider/policy"
)

func TestHalfOfTheMemoryIsForSale(t *testing.T) {
	for total, want := range map[uint64]uint64{0: 0, 16 << 30: 8 << 30, 16<<30 - 4096: 8<<30 - 64<<20} {
		if got := (policy.HostMemory{Total: total}).ForSale(); got != want {
			t.Errorf("of %d bytes, %d are for sale, want %d", total, got, want)
		}
	}
}

func TestDeviceIsWithdrawnAsItsMachineRunsShortOfMemory(t *testing.T) {
	const g = 1 << 30
	var p policy.Policy
	for _, tc := range []struct {
		total, available, spare uint64
		want                    policy.State
	}{
		{0, 0, 0, policy.Free},
		{20 * g, 5 * g, 3 * g, policy.Free},
		{20 * g, 2*g - 1, 0, policy.Draining},
		{20 * g, g - 1, 0, policy.Reclaimed},
		{512 * g, 5 * g, g, policy.Free},
	} {
		s := reading(0)
		s.Host = policy.HostMemory{Total: tc.total, Available: tc.available}
		if got := p.Next(policy.DeviceState{}, s); got.State != tc.want || s.Host.Spare() != tc.spare {
			t.Errorf("%+v: %v with %d spare bytes", tc, got.State, s.Host.Spare())
		}
		if got := p.NextReserved(policy.DeviceState{}, s); got.State != policy.Free {
			t.Errorf("%+v: a reserved device is %v", tc, got.State)
		}
	}
}
