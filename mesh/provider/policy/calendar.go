package policy

import (
	"cmp"
	"slices"
	"time"

	"idlemesh/ledger/record"
)

// These constants limit how far ahead Open looks and how many windows it returns.
const (
	horizon = 35 * 24 * time.Hour
	maxOpen = 64
)

// Open returns the windows in which the device is for sale during the given time range. The windows are in UTC,
// sorted, disjoint and truncated at the end of the range. A window is omitted if its remaining length is below
// MinWindow. Open looks at most 35 days ahead and returns at most 64 windows.
//
// Daylight saving changes can repeat or skip a local time. A repeated time means its first occurrence. A skipped time
// means the moment at which the clocks change.
func (p Policy) Open(from, until record.Millis) []record.Window {
	until = min(until, from+record.Span(horizon))
	// Look past the end of the requested range. Otherwise a long window that is cut off at the end could be wrongly
	// dropped for being shorter than MinWindow.
	beyond := until + p.MinWindow
	open := []record.Window{{From: from, Until: beyond}}
	if len(p.Windows) > 0 {
		open = p.weekly(from, beyond)
	}
	open = slices.DeleteFunc(open, func(w record.Window) bool {
		return w.From >= until || w.Until-w.From < p.MinWindow
	})
	open = open[:min(len(open), maxOpen)]
	for i := range open {
		open[i].Until = min(open[i].Until, until)
	}
	return open
}

// ForRunningTasks returns the policy without its MinWindow. That limit keeps new tasks from the end of a window, but a
// task that has started may use all of it.
func (p Policy) ForRunningTasks() Policy {
	p.MinWindow = 0
	return p
}

// OpenAt reports whether the given time is inside one of the policy's windows.
func (p Policy) OpenAt(now record.Millis) bool { return len(p.Open(now, now+1)) > 0 }

func (p Policy) weekly(from, until record.Millis) []record.Window {
	zone := cmp.Or(p.Zone, time.UTC)
	// Start two days early, because a window that began then may extend into today.
	first := from.Time().In(zone).AddDate(0, 0, -2)
	var all []record.Window
	for i := 0; ; i++ {
		day := time.Date(first.Year(), first.Month(), first.Day()+i, 0, 0, 0, 0, time.UTC)
		if record.At(day) > until+record.Span(48*time.Hour) {
			break
		}
		for _, w := range p.Windows {
			if !w.Days[day.Weekday()] {
				continue
			}
			end := w.Until
			if end <= w.From {
				end += 24 * 60
			}
			c := record.Window{
				From:  max(wallClockInstant(day, w.From, zone), from),
				Until: min(wallClockInstant(day, end, zone), until),
			}
			if c.From < c.Until {
				all = append(all, c)
			}
		}
	}
	return merge(all)
}

// wallClockInstant converts a local date and minute of the day to an instant. The result is the first instant at
// which the zone's clock shows that time or a later one. The day parameter gives the date as midnight UTC.
func wallClockInstant(day time.Time, minute int, zone *time.Location) record.Millis {
	wall := day.Unix() + int64(minute)*60
	// Start the search 26 hours early. That exceeds every time zone's offset, so the search is sure to begin before
	// the target time.
	t := time.Unix(wall-26*3600, 0).In(zone)
	for {
		_, offset := t.Zone()
		x := max(wall-int64(offset), t.Unix())
		_, end := t.ZoneBounds()
		if end.IsZero() || x < end.Unix() {
			return record.Millis(x * 1000)
		}
		t = end
	}
}

// merge sorts windows and joins those that touch.
func merge(all []record.Window) []record.Window {
	slices.SortFunc(all, func(a, b record.Window) int { return cmp.Compare(a.From, b.From) })
	var out []record.Window
	for _, w := range all {
		if n := len(out); n > 0 && w.From <= out[n-1].Until {
			out[n-1].Until = max(out[n-1].Until, w.Until)
			continue
		}
		out = append(out, w)
	}
	return out
}
