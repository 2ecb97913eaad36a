package engine

import (
	"testing"
	"time"
)

func TestUnpaidWait(t *testing.T) {
	const s = time.Second
	for _, c := range []struct{ worked, longest, want time.Duration }{
		{s / 10, s / 100, s},
		{40 * s, s, 10 * s},
		{3600 * s, s, 60 * s},
		{3600 * s, 100 * s, 200 * s},
		{150 * s, 100 * s, 150 * s},
		{s / 10, 100 * s, s}, // The longest step has slept.
	} {
		if got := unpaidWait(c.worked, c.longest); got != c.want {
			t.Errorf("unpaidWait(%v, %v) = %v, want %v", c.worked, c.longest, got, c.want)
		}
	}
}
