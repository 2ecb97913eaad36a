package worker

import "testing"

func TestGCTargetFallsAsTheHeapGrows(t *testing.T) {
	for live, want := range map[uint64]int{0: 200, 2 << 20: 200, 8 << 20: 100, 16 << 20: 50, 32 << 20: 30, 1 << 40: 30} {
		if got := gcPercent(live); got != want {
			t.Errorf("gcPercent(%d) = %d, want %d", live, got, want)
		}
	}
}
