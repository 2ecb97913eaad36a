package jobspec

import (
	"fmt"
	"time"

	"idlemesh/mesh/humanize"
)

// ParseTime is humanize.ParseDuration for a duration of at least 1ms.
func ParseTime(s string) (time.Duration, error) {
	d, err := humanize.ParseDuration(s)
	if err == nil && d < time.Millisecond {
		return 0, fmt.Errorf("%q: expected a duration of at least 1ms, such as 90s, 50ms, 72h or 7d", s)
	}
	return d, err
}

// ParseSize is humanize.ParseSize for a positive size.
func ParseSize(s string) (uint64, error) {
	n, err := humanize.ParseSize(s)
	if err == nil && n == 0 {
		return 0, fmt.Errorf("%q: expected a positive size, such as 16GiB, 512MiB or 4096", s)
	}
	return n, err
}

// ParseExpiry is humanize.ParseTime for a time after now, such as 7d or 2027-01-31. The default zone is UTC.
func ParseExpiry(s string, now time.Time) (time.Time, error) {
	at, err := humanize.ParseTime(s, now.UTC(), humanize.Future)
	if err == nil && !at.After(now) {
		err = fmt.Errorf("%q is not in the future", s)
	}
	return at, err
}
