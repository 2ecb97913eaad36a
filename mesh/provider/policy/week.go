package policy

import (
	"fmt"
	"strings"
	"time"
)

// A Week marks the hours that are for sale, starting on Monday at 00:00 in the owner's time zone.
type Week [7 * 24]bool

// Week returns the hours that overlap any of the policy's windows.
func (p Policy) Week() (hours Week) {
	for i := range hours {
		hours[i] = len(p.Windows) == 0
	}
	for _, w := range p.Windows {
		if w.Until <= w.From {
			w.Until += 24 * 60
		}
		for day, starts := range w.Days {
			for h := w.From / 60; starts && h*60 < w.Until; h++ {
				hours[((day+6)*24+h)%len(hours)] = true
			}
		}
	}
	return hours
}

// Hours formats the week in the syntax of Change.Hours. A week with no hours gives an empty string, because a policy
// cannot express "never".
func (w Week) Hours() string {
	if w == (Policy{}).Week() {
		return "always"
	}
	var spans []string
	days := map[string][]string{}
	for h := 0; h < len(w); h++ {
		if !w[h] {
			continue
		}
		from := h % 24
		for h%24 < 23 && w[h+1] {
			h++
		}
		span := fmt.Sprintf("%d-%d", from, h%24+1)
		if days[span] == nil {
			spans = append(spans, span)
		}
		days[span] = append(days[span], time.Weekday((h/24 + 1) % 7).String()[:3])
	}
	for i, span := range spans {
		spans[i] = strings.Join(days[span], ",") + " " + span
	}
	return strings.Join(spans, "; ")
}
