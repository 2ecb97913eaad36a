package humanize

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"idlemesh/ledger/record"
)

// check tests a parser on spellings that are separated by |. They are listed by their value, or by a part of the error.
func check[T comparable](t *testing.T, parse func(string) (T, error), valid map[T]string, errs map[string]string) {
	t.Helper()
	for want, texts := range valid {
		for text := range strings.SplitSeq(texts, "|") {
			if got, err := parse(text); got != want || err != nil {
				t.Errorf("%q: got %v and %v, want %v", text, got, err, want)
			}
		}
	}
	for want, texts := range errs {
		for text := range strings.SplitSeq(texts, "|") {
			if got, err := parse(text); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%q: got %v and %v, want the error %q", text, got, err, want)
			}
		}
	}
}

func TestParseSize(t *testing.T) {
	check(t, ParseSize, map[uint64]string{
		0:        "0|0GB",
		50 << 30: "50G|50g|50Gi|50GiB| 50\u00a0gib |50 gibibytes|050G|50.G",
		15e8:     "1.5GB|1,5 GB|1.500gb|1.5Gb|1 500 MB|1,500,000kB|1,500.0MB|1_500_000_000|1.5 GByte|1.5 gigabytes",
		512:      "512|512B|512 bytes|.5k|0,500K",
	}, map[string]string{
		"1500MB or 1.5MB": "1,500MB",
		"too large":       "8192PiB",
		"too small":       "0.1B",
		"expected a size": "|GB|-1G|1e9|1 2G|1..2G|5Gbit|5GB/s|5iB|0x10|" + strings.Repeat("0", maxNumber+1),
	})
}

func TestParseRate(t *testing.T) {
	check(t, ParseRate, map[uint64]string{
		0:       "0",
		125e4:   "10Mbit/s|10Mbps|10 MBit/s|10mbps|10Mb/s|10mbit|10000 kbps|0,01Gbit/s|10 megabits per second|1.25MB/s",
		2e6:     "2MB/s|2MBps|2 MByte/sec|2 MB / s|2000kB/s",
		1 << 20: "1MiB/s|8Mibit/s",
	}, map[string]string{
		"10Mbit/s or 10MB/s": "10|10M|10MB|10mb/s|10MBPS|10M/s",
		"expected a rate":    "|fast|Mbps|-1Mbps|10MB/h",
	})
}

func TestParseDuration(t *testing.T) {
	check(t, ParseDuration, map[time.Duration]string{
		0:                     "0|0 days",
		50 * time.Millisecond: "50ms|50 ms|50 msecs",
		90 * time.Minute:      "90m|90 mins|1.5h|1,5 hrs|1h 30m|1H30M|1 hour and 30 minutes|1 hour, 30 min|01:30:00",
		14 * day:              "14d|2w|2 Weeks|1w7d|13.5d12h",
	}, map[string]string{
		"90s or 90min":        "90",
		"1h30m or 1m30s":      "1:30",
		"1500s or 1.5s":       "1,500s",
		"minutes or months":   "3M",
		"write days":          "1mo|2 years",
		"too large":           "99999999d|100000d100000d",
		"expected a duration": "|soon|h|1h30|1x|1d-1h|1:99:00",
	})
}

func utc(at time.Time, err error) (string, error) { return at.UTC().Format("2006-01-02 15:04"), err }

func TestParseDate(t *testing.T) {
	check(t, func(s string) (string, error) { return utc(ParseDate(s)) }, map[string]string{
		"2027-01-31 00:00": "2027-01-31|2027/1/31|20270131|31.1.2027|1/31/2027|31-Jan-2027|January 31st, 2027",
		"2027-02-02 00:00": "02/02/2027",
		"2027-08-01 18:00": "2027-08-01T18:00:00Z|2027-08-01t18:00|1 august 2027 at 6 pm|2027-08-01 18:00:00.5 UTC|" +
			"2027-08-01 20:00 +0200|2027-08-01 13:00-05|2027-08-01 20:00 UTC+02:00",
	}, map[string]string{
		"1 Feb 2027 or 2 Jan 2027": "01/02/2027|1.2.2027 18:00",
		"expected a date":          "|7d|tomorrow|18:00|2027-02-30|1/2/27|2027-01-31 25:00|2027-01-31 18:00 CST",
	})
	check(t, func(s string) (string, error) { return utc(ParseMonth(s)) },
		map[string]string{"2026-03-01 00:00": "2026-03|2026/3|03/2026|mar 2026|March 2026"},
		map[string]string{"with its year": "march|2026-13|2026"})
	check(t, ParseTimeOfDay, map[int]string{0: "0:00|12am", 1080: "18:00|18:00:00|6pm|6:00 PM", 1440: "24:00"},
		map[string]string{"8am or 8pm": "8", "expected hours": "|25:00|18:00:30|13pm"})
}

func TestParseTime(t *testing.T) {
	now := time.Date(2027, 1, 15, 12, 0, 0, 0, time.FixedZone("", 3600))
	for dir, valid := range map[Direction]map[string]string{
		Past:   {"2027-01-15 09:00": "2h|10:00", "2027-01-14 19:00": "8pm", "2027-01-15 13:00": "in 2 hours"},
		Future: {"2027-01-15 13:00": "2h|14:00", "2027-01-16 07:00": "8am|tomorrow 8:00", "2027-01-15 09:00": "2h ago"},
	} {
		valid["2027-01-15 11:00"] = "now|12:00|2027-01-15 12:00|2027-01-15 11:00 UTC"
		valid["2027-01-13 23:00"] = "Yesterday|2027-01-14"
		check(t, func(s string) (string, error) { return utc(ParseTime(s, now, dir)) }, valid,
			map[string]string{"expected a date": "|ago|-2h|2027|25:00", "or 2 Jan": "1/2/2027", "or months": "1M ago"})
	}
}

func TestPrintedValuesParse(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		n := rapid.Uint64Range(0, 1e12).Draw(t, "n")
		near := func(text string, got, tolerance float64, err error) {
			if err != nil || math.Abs(got-float64(n)) > tolerance {
				t.Fatalf("%q: got %v and %v, want %d", text, got, err, n)
			}
		}
		size, err := ParseSize(Size(n))
		near(Size(n), float64(size), float64(n)/20, err)
		rate, err := ParseRate(BitRate(n))
		near(BitRate(n), float64(rate), 6250, err)
		ms := record.Millis(n)
		d, err := ParseDuration(Span(ms))
		near(Span(ms), float64(d.Milliseconds()), float64(n)/20, err)
		stamp := ms.Time().UTC().Format("Jan 2, 2006 3:04:05.000 PM")
		at, err := ParseDate(stamp)
		near(stamp, float64(at.UnixMilli()), 0, err)
	})
}

// Both readings that a message offers can be typed, and they differ.
func FuzzAmbiguousReadings(f *testing.F) {
	for _, seed := range []string{"1,500MB", "10mb/s", "10 Mi", "90", "1:30", "01/02/2027"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		checkReadings(t, ParseSize, text)
		checkReadings(t, ParseRate, text)
		checkReadings(t, ParseDuration, text)
		checkReadings(t, ParseTimeOfDay, text)
		checkReadings(t, func(s string) (time.Time, error) { return ParseTime(s, time.Unix(1e9, 0), Past) }, text)
	})
}

func checkReadings[T any](t *testing.T, parse func(string) (T, error), text string) {
	_, err := parse(text)
	message, ok := strings.CutSuffix(fmt.Sprint(err), "; write one of these")
	if !ok {
		return
	}
	readings := strings.Split(message[strings.LastIndex(message, "mean ")+len("mean "):], " or ")
	for _, reading := range readings {
		if _, err := parse(reading); readings[0] == readings[1] || strings.Contains(fmt.Sprint(err), "expected") {
			t.Errorf("%s, but %q gives %v", message, reading, err)
		}
	}
}
