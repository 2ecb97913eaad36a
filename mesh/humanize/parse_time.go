package humanize

import (
	"errors"
	"regexp"
	"strings"
	"time"
)

// A Direction says on which side of the present a duration or a time of day lies.
type Direction int

// The directions of ParseTime.
const (
	Past   Direction = -1
	Future Direction = 1
)

var (
	// The groups of dateAndClock are the date, the time of day and the zone.
	dateAndClock = regexp.MustCompile(
		`^(.+?)(?:(?:T| AT | )(\d\d?:[\d:.]+(?: ?[AP]M)?|\d\d? ?[AP]M) ?(?:UTC|GMT)??(Z|UTC|GMT|[+-][\d:]+)?)?$`)
	ordinal = regexp.MustCompile(`(\d)(ST|ND|RD|TH)\b`)

	dayOffsets = map[string]int{"YESTERDAY": -1, "TODAY": 0, "TOMORROW": 1}
)

// normalise reduces the spellings of a time to upper case, without commas and ordinal suffixes.
func normalise(text string) string {
	return ordinal.ReplaceAllString(strings.ReplaceAll(strings.ToUpper(squeeze(text)), ", ", " "), "$1")
}

// ParseDate parses a date with an optional time of day and zone, such as 2027-01-31, "31 Jan 2027 6pm" or RFC 3339. The
// default zone is UTC. The result does not depend on when or where the text is parsed.
func ParseDate(text string) (time.Time, error) {
	at, err := parseDate(normalise(text), time.Time{})
	if err != nil {
		return at, invalid("date", text, err, "a date such as 2027-01-31 or 2027-01-31 18:00")
	}
	return at, nil
}

// ParseTime parses a date as ParseDate does, or a time relative to now: now, yesterday, "tomorrow 8am", "2h ago" and
// "in 2h". The default zone is that of now. A duration or a time of day alone lies in the given direction.
func ParseTime(text string, now time.Time, dir Direction) (time.Time, error) {
	at, err := parseTime(squeeze(text), now, dir)
	if err != nil {
		return at, invalid("time", text, err, "a date such as 2027-01-31 or 2027-01-31 18:00, or a duration such as 24h")
	}
	return at, nil
}

// parseTime implements ParseTime. Its errors give only the reason.
func parseTime(text string, now time.Time, dir Direction) (time.Time, error) {
	s := normalise(text)
	if s == "NOW" {
		return now, nil
	}
	if clock, ok := parseClock(s); ok {
		at := combine(now, clock, now.Location())
		if now.Compare(at) == int(dir) {
			at = at.AddDate(0, 0, int(dir))
		}
		return at, nil
	}
	if at, err := parseDate(s, now); !errors.Is(err, errSyntax) || stopwatch.MatchString(s) {
		return at, err
	}
	words := strings.Split(text, " ")
	if last := len(words) - 1; strings.EqualFold(words[last], "ago") {
		words, dir = words[:last], Past
	} else if strings.EqualFold(words[0], "in") {
		words, dir = words[1:], Future
	}
	span := strings.Join(words, " ")
	d, err := parseDuration(span)
	if d < 0 || decimalNumber.MatchString(span) { // A number alone may also be a year, an hour or a Unix time.
		err = errSyntax
	}
	return now.Add(time.Duration(dir) * d), err
}

// parseDate parses a normalised date and time. It accepts the names of days unless now is zero.
func parseDate(s string, now time.Time) (time.Time, error) {
	if at, err := time.ParseInLocation(time.RFC3339, s, now.Location()); err == nil {
		return at, nil
	}
	parts := dateAndClock.FindStringSubmatch(s)
	if parts == nil {
		return time.Time{}, errSyntax
	}
	clock, ok := parseClock(parts[2])
	if !ok && parts[2] != "" {
		return time.Time{}, errSyntax
	}
	zone := now.Location()
	if parts[3] != "" {
		offset, ok := parseLayouts(parts[3], "Z07:00", "Z0700", "Z07", "UTC", "GMT")
		if !ok {
			return time.Time{}, errSyntax
		}
		zone = offset.Location()
	}
	if days, ok := dayOffsets[parts[1]]; ok && !now.IsZero() {
		return combine(now.In(zone).AddDate(0, 0, days), clock, zone), nil
	}
	date, err := parseDay(parts[1])
	return combine(date, clock, zone), err
}

// parseDay parses a date without a time. The year has four digits, so only the day and the month can be confused.
func parseDay(s string) (time.Time, error) {
	s = dateFields(s)
	date, ok := parseLayouts(s,
		"2006 1 2", "20060102", "2006 Jan 2", "2 Jan 2006", "2 January 2006", "Jan 2 2006", "January 2 2006")
	if ok {
		return date, nil
	}
	dayFirst, isDayFirst := parseLayouts(s, "2 1 2006")
	monthFirst, isMonthFirst := parseLayouts(s, "1 2 2006")
	switch {
	case isDayFirst && isMonthFirst && !dayFirst.Equal(monthFirst):
		const layout = "2 Jan 2006"
		return date, ambiguous(dayFirst.Format(layout), monthFirst.Format(layout))
	case isDayFirst:
		return dayFirst, nil
	case isMonthFirst:
		return monthFirst, nil
	}
	return date, errSyntax
}

// dateFields separates the fields of a date with spaces.
func dateFields(s string) string {
	return squeeze(strings.NewReplacer("-", " ", "/", " ", ".", " ").Replace(s))
}

// ParseMonth parses a month such as 2026-12, 12/2026 or Dec 2026, and returns its start in UTC.
func ParseMonth(text string) (time.Time, error) {
	start, ok := parseLayouts(dateFields(normalise(text)), "2006 1", "1 2006", "Jan 2006", "January 2006")
	if !ok {
		return start, invalid("month", text, errSyntax, "a month with its year, such as 2026-12")
	}
	return start, nil
}

// ParseTimeOfDay parses a time such as 18:00 or 6pm, and returns the minutes since midnight. The day ends at 24:00.
func ParseTimeOfDay(text string) (int, error) {
	s := normalise(text)
	if s == "24:00" || s == "24:00:00" {
		return 24 * 60, nil
	}
	clock, ok := parseClock(s)
	if ok && clock.Second() == 0 {
		return clock.Hour()*60 + clock.Minute(), nil
	}
	reason := errSyntax
	if _, ok := parseLayouts(s, "3"); ok {
		reason = ambiguous(s+"am", s+"pm")
	}
	return 0, invalid("time of day", text, reason, "hours and minutes, such as 18:00 or 6pm")
}

func parseClock(s string) (time.Time, bool) {
	s = strings.NewReplacer(" AM", "AM", " PM", "PM").Replace(s)
	return parseLayouts(s, "15:04", "15:04:05", "3PM", "3:04PM", "3:04:05PM")
}

func parseLayouts(s string, layouts ...string) (time.Time, bool) {
	for _, layout := range layouts {
		if at, err := time.ParseInLocation(layout, s, time.UTC); err == nil {
			return at, true
		}
	}
	return time.Time{}, false
}

// combine returns the time that a zone's clocks show on a date.
func combine(date, clock time.Time, zone *time.Location) time.Time {
	return time.Date(date.Year(), date.Month(), date.Day(),
		clock.Hour(), clock.Minute(), clock.Second(), clock.Nanosecond(), zone)
}
