// Package earnings reports what a node earned, forecasts its future earnings, and estimates what another policy would
// have earned.
//
// All functions are pure computations over sales and the node's history, and are safe for concurrent use. Amounts are
// before fees and disputes.
package earnings

import (
	"cmp"
	"encoding/csv"
	"fmt"
	"io"
	"slices"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/ledger/sales"
	"idlemesh/mesh/provider/history"
)

// A Report summarises a node's earnings and usage over recent days.
type Report struct {
	Total     sales.Sum            `json:"total"`
	Days      []Day                `json:"days"`
	ByHour    map[int]sales.Sum    `json:"by_hour_of_week"` // hour 0 is Monday 00:00
	ByClass   map[string]sales.Sum `json:"by_class"`
	Use       history.Use          `json:"use"`
	HandBacks []history.HandBack   `json:"hand_backs"`
	Forecast  *Forecast            `json:"forecast"`
}

// A Day summarises the leases that began on one calendar day.
type Day struct {
	Day string `json:"day"`
	sales.Sum
	Use       history.Use `json:"use"`
	HandBacks int         `json:"hand_backs"`
}

// Since returns the earliest time for which Summarize needs sales and history to report on the given number of days.
func Since(now time.Time, days int) record.Millis {
	return record.At(now) - max(Lookback, record.Millis(days)*24*hour) - 2*hour
}

// Summarize returns a report on the given number of days, ending at the given time and using that time's zone. Pass
// nil history lines for a remote node, whose history is not available.
func Summarize(list []sales.Sale, lines []history.Line, now time.Time, days int) Report {
	local := func(at record.Millis) time.Time { return at.Time().In(now.Location()) }
	dayOf := func(s sales.Sale) string { return local(s.From).Format(time.DateOnly) }
	r, byDay := Report{Days: make([]Day, days), HandBacks: []history.HandBack{}}, map[string]*Day{}
	for i := range r.Days {
		r.Days[i].Day = time.Date(now.Year(), now.Month(), now.Day()+1-days+i, 0, 0, 0,
			0, time.UTC).Format(time.DateOnly)
		byDay[r.Days[i].Day] = &r.Days[i]
	}
	began := earliest(list, record.At(now))
	for _, l := range lines {
		began = min(began, l.At)
		if d := byDay[local(l.At).Format(time.DateOnly)]; d != nil {
			d.Use.Add(l.Use)
			r.Use.Add(l.Use)
			if l.HandBack != nil {
				d.HandBacks, r.HandBacks = d.HandBacks+1, append(r.HandBacks, *l.HandBack)
			}
		}
	}
	r.Forecast = Predict(list, began, record.At(now), now.Location())
	list = slices.DeleteFunc(slices.Clone(list), func(s sales.Sale) bool { return byDay[dayOf(s)] == nil })
	for day, sum := range sales.By(list, dayOf) {
		byDay[day].Sum = sum
	}
	r.Total, r.ByClass = sales.Total(list), sales.By(list, classifier(list))
	r.ByHour = sales.By(list, func(s sales.Sale) int { return sales.HourOfWeek(local(s.From)) })
	return r
}

// The earliest function returns the start time of the earliest sale, or the given current time if there are no sales.
func earliest(list []sales.Sale, now record.Millis) record.Millis {
	for _, s := range list {
		now = min(now, s.From)
	}
	return now
}

// classifier returns a function that gives the class of each of these sales. A renewed lease is classified by the
// length of its whole run.
func classifier(list []sales.Sale) func(sales.Sale) string {
	lengths := map[record.Ref]record.Millis{}
	for _, s := range list {
		lengths[s.Run] += s.Until - s.From
	}
	return func(s sales.Sale) string {
		if s.Run != (record.Ref{}) {
			s.Until = s.From + lengths[s.Run]
		}
		return class(s)
	}
}

// The class function groups a sale by tier and duration. It cannot group by workload, because only the tenant knows
// what the task does.
func class(s sales.Sale) string {
	length := "hours"
	if took := s.Until - s.From; took < hour/60 {
		length = "seconds"
	} else if took < hour {
		length = "minutes"
	}
	return cmp.Or(s.Terms, &record.Job{}).Tier.String() + ", " + length
}

// HandBackTimes returns the median and maximum time taken to return the device to its owner, and how often the
// deadline was missed.
func (r Report) HandBackTimes() (median, longest record.Millis, late int) {
	var took []record.Millis
	for _, h := range r.HandBacks {
		took = append(took, h.Took)
		if h.Late {
			late++
		}
	}
	slices.Sort(took)
	if len(took) == 0 {
		return 0, 0, 0
	}
	return took[len(took)/2], took[len(took)-1], late
}

// WriteCSV writes one row per day. If wide is set, it includes the columns from the node's local history.
func (r Report) WriteCSV(w io.Writer, wide bool) error {
	seconds := func(ms record.Millis) string { return fmt.Sprintf("%.3f", ms.Duration().Seconds()) }
	rows := [][]string{
		{
			"day", "leases", "lost", "busy_seconds", "paid_credits", "offered_seconds", "sold_seconds", "fill",
			"hand_backs", "kwh", "electricity_credits",
		},
	}
	for _, d := range r.Days {
		rows = append(rows, []string{d.Day, fmt.Sprint(d.Leases), fmt.Sprint(d.Lost), seconds(d.Busy), d.Paid.String(),
			seconds(d.Use.Offered), seconds(d.Use.Sold),
			fmt.Sprintf("%.4f", d.Use.Fill()), fmt.Sprint(d.HandBacks), fmt.Sprintf("%.6f",
				d.Use.KWh()), d.Use.Electricity.String()})
	}
	for i := 0; i < len(rows) && !wide; i++ {
		rows[i] = rows[i][:5]
	}
	return csv.NewWriter(w).WriteAll(rows)
}
