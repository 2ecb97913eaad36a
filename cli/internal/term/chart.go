package term

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/humanize"
)

// Bar returns a bar whose length shows n relative to the largest amount. Any nonzero amount gets at least one block.
func Bar(n, largest record.Amount) string {
	return strings.Repeat("█", int(max(record.MulDiv(uint64(n), 30, uint64(max(largest, 1))), uint64(min(n, 1)))))
}

// Week returns a heat map, with a legend, of amounts by hour of the week, starting on Monday. The hours map must not
// be empty.
func Week(hours map[int]record.Amount) string {
	shades, all := []string{"░░", "▒▒", "▓▓", "██"}, slices.Sorted(maps.Values(hours))
	low, high := all[0], all[len(all)-1]
	var b strings.Builder
	b.WriteString("     0     3     6     9     12    15    18    21")
	for hour := range 7 * 24 {
		if hour%24 == 0 {
			fmt.Fprintf(&b, "\n%.3s  ", time.Weekday((hour/24+1)%7))
		}
		if n, sold := hours[hour]; sold {
			b.WriteString(shades[3-min(record.MulDiv(uint64(high-n), 4, uint64(max(high-low, 1))), 3)])
		} else {
			b.WriteString("· ")
		}
	}
	fmt.Fprintf(&b, "\n     %s %s %s   · nothing sold\n",
		humanize.Credits(low), strings.Join(shades, ""), humanize.Credits(high))
	return b.String()
}
