package humanize

import "testing"

func TestSizesThatDifferLookDifferent(t *testing.T) {
	for _, c := range []struct {
		a, b uint64
		want string
	}{
		{2 << 30, 1 << 30, "2.1 GB, 1.1 GB"},
		{1 << 30, 1 << 30, "1.1 GB, 1.1 GB"},
		{1072 << 20, 1 << 30, "1.12 GB, 1.07 GB"},
		{500_010_000, 500_000_000, "500.01 MB, 500.00 MB"},
		{1<<30 + 1, 1 << 30, "1073741825 B, 1073741824 B"},
	} {
		first, second := Sizes(c.a, c.b)
		if got := first + ", " + second; got != c.want {
			t.Errorf("Sizes(%d, %d) = %s, want %s", c.a, c.b, got, c.want)
		}
	}
}
