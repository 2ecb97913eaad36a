package record_test

import (
	"testing"

	"idlemesh/ledger/record"
)

func TestOnlyASecondKeeperNeedsNoMajority(t *testing.T) {
	for _, c := range []struct{ keepers, quorum, next, want int }{
		{1, 1, 2, 1}, {2, 1, 2, 1}, {2, 1, 1, 1}, {1, 1, 3, 2}, {2, 1, 3, 2}, {2, 2, 2, 2}, {3, 2, 2, 2}, {3, 1, 2, 2},
	} {
		m := record.Mesh{Keepers: make([]record.Member, c.keepers), Quorum: uint8(c.quorum)}
		if got := m.MinQuorum(c.next); got != c.want {
			t.Errorf("%d of %d keepers, then %d keepers: quorum %d, want %d", c.quorum, c.keepers, c.next, got, c.want)
		}
	}
}
