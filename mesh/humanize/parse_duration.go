package humanize

import (
	"errors"
	"fmt"
	"math"
	"math/big"
	"regexp"
	"strings"
	"time"
	"unicode"
)

const day = 24 * time.Hour

var durationUnits = map[string]time.Duration{
	"ns": time.Nanosecond, "us": time.Microsecond, "µs": time.Microsecond,
	"ms": time.Millisecond, "msec": time.Millisecond, "millisecond": time.Millisecond,
	"s": time.Second, "sec": time.Second, "second": time.Second,
	"m": time.Minute, "min": time.Minute, "minute": time.Minute,
	"h": time.Hour, "hr": time.Hour, "hour": time.Hour,
	"d": day, "day": day, "w": 7 * day, "wk": 7 * day, "week": 7 * day,
}

var stopwatch = regexp.MustCompile(`^(\d{1,6}):([0-5]\d)(?::([0-5]\d))?$`)

// ParseDuration parses a duration such as 90s, 1h30m, 1.5 days, "2 h 5 min" or 01:30:00. It accepts all that
// time.ParseDuration does, including negative durations. A day has 24 hours.
func ParseDuration(text string) (time.Duration, error) {
	d, err := parseDuration(squeeze(text))
	if err != nil {
		return 0, invalid("duration", text, err, "a duration such as 90s, 30min, 24h or 7d")
	}
	return d, nil
}

// parseDuration implements ParseDuration. It rejects the ambiguous forms: 1:30, a number without a unit, and the unit
// M.
func parseDuration(s string) (time.Duration, error) {
	if d, err := time.ParseDuration(s); err == nil {
		return d, nil
	}
	parts := stopwatch.FindStringSubmatch(s)
	number, unit := cutNumber(s)
	switch {
	case parts != nil && parts[3] == "":
		return 0, ambiguous(parts[1]+"h"+parts[2]+"m", parts[1]+"m"+parts[2]+"s")
	case parts != nil:
		return sumTerms(parts[1] + "h" + parts[2] + "m" + parts[3] + "s")
	case decimalNumber.MatchString(s) && len(s) <= maxNumber:
		return 0, fmt.Errorf("it has no unit, so %w", ambiguous(s+"s", s+"min"))
	case unit == "M" && number != "":
		return 0, fmt.Errorf("it could mean minutes or months; write %smin, or days such as 30d", number)
	}
	return sumTerms(strings.NewReplacer(", ", " ", " and ", " ").Replace(strings.ToLower(s)))
}

// sumTerms adds up one or more numbers with units.
func sumTerms(s string) (sum time.Duration, _ error) {
	for {
		number, rest := cutNumber(s)
		s = strings.TrimLeftFunc(rest, unicode.IsLetter)
		unit := rest[:len(rest)-len(s)]
		if len(unit) > len("ms") {
			unit = strings.TrimSuffix(unit, "s")
		}
		switch unit {
		case "mo", "month", "y", "yr", "year":
			return 0, errors.New("months and years vary in length; write days, such as 30d or 365d")
		}
		if durationUnits[unit] == 0 {
			return 0, errSyntax
		}
		n, err := scale(number, unit, big.NewRat(int64(durationUnits[unit]), 1))
		if err != nil {
			return 0, err
		}
		if time.Duration(n) > math.MaxInt64-sum {
			return 0, errTooLarge
		}
		sum += time.Duration(n)
		if s == "" {
			return sum, nil
		}
	}
}
