package earnings

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/ledger/sales"
	"idlemesh/mesh/provider/history"
	"idlemesh/mesh/provider/policy"
)

var (
	me, rival = record.NodeID{1}, record.NodeID{2}
	device    = record.Device{Speed: 1000}
	monday    = time.Date(2026, 3, 9, 0, 0, 0, 0, time.UTC)
)

// sale returns a half-hour sale with an ask of 0.20 an hour and a paid rate of 0.30.
func sale(node record.NodeID, at time.Time) sales.Sale {
	return sales.Sale{Node: node, Job: record.Ref{1}, Terms: &record.Job{Tier: record.Silver, MaxPrice: 500_000},
		Device: device,
		Ask:    200_000, Rate: 300_000, Paid: 150_000, Work: 1800e9, From: record.At(at), Until: record.At(at) + hour/2}
}

func TestWeeklyPatternIsForecastAcrossDST(t *testing.T) {
	zone, _ := time.LoadLocation("Europe/Berlin")
	var list []sales.Sale
	for w := range 4 {
		list = append(list, sale(me, time.Date(2026, 3, 10+7*w, 20, 45, 0, 0, zone)))
	}
	since, now := record.At(monday), record.At(monday.AddDate(0, 0, 28).Add(5*time.Hour))
	f := Predict(list, since, now, zone)
	if f.Paid != 150_000 || f.ByHour[24+20] != 75_000 || f.ByHour[24+21] != 75_000 ||
		*f.Past != (Backtest{Paid: 150_000}) {
		t.Errorf("%+v, %+v", f, f.Past)
	}
	// The backtest must forecast the last week from earlier data only. It should therefore predict the usual weekly
	// sale, although the last week had no sale.
	if f := Predict(list[:3], since, now, zone); f.Past.Forecast.Week != 150_000 || f.Past.Naive != f.Past.Forecast {
		t.Errorf("%+v", f.Past)
	}
	if Predict(list, since, since+23*hour, zone) != nil || Predict(list, since, since+72*hour, zone).Past != nil {
		t.Error("got a forecast or backtest from too little history")
	}
}

func TestForecastDoesNotOverfitNoise(t *testing.T) {
	r, list := rand.New(rand.NewPCG(1, 1)), []sales.Sale{}
	for range 500 {
		list = append(list, sale(me, monday.Add(time.Duration(r.Int64N(int64(Lookback.Duration()))))))
	}
	if p := Predict(list, 0, record.At(monday)+Lookback, time.UTC).Past; p.Forecast.RMS > p.Naive.RMS*8/10 {
		t.Errorf("%+v", p)
	}
}

func TestReplay(t *testing.T) {
	mesh := []sales.Sale{
		sale(me, monday.Add(time.Hour)), sale(rival, monday.Add(12*time.Hour)),
		sale(rival, monday.Add(12*time.Hour+time.Minute)),
	}
	for i := range mesh {
		mesh[i].Terms.Tier = record.Bronze // Asks have no markup in this tier.
	}
	for text, want := range map[string]record.Amount{
		// With this minimum price, the seller undercuts its rival and wins the first sale, at the rival's price. It
		// misses the second sale because it is still busy.
		`floor: "0.10"`:                         150_000 + 100_000,
		`floor: "0.25"`:                         150_000,
		`floor: "0.31"`:                         0,
		`tiers: [gold]`:                         0,
		`price: {electricity: "1", watts: 250}`: 150_000,
		`price: {ceiling: "0.40"}`:              250_000, // idle hours have lowered the dynamic price to the floor
		`{floor: 0, windows: [{days: mon, from: "08:00", until: "18:00"}]}`: 100_000,
		`{floor: 0, windows: [{days: mon, from: "08:00", until: "12:20"}]}`: 0,
		// The default floor is below the rival's ask.
		`windows: [{days: mon, from: "08:00", until: "18:00"}]`: 100_000,
	} {
		p, err := policy.Parse([]byte(text))
		if got := sales.Total(Seller{me, device, p}.Replay(mesh, record.DefaultParams())).Paid; got != want ||
			err != nil {
			t.Errorf("%s: %v, %v; want %v", text, got, err, want)
		}
	}
}

func TestReplayPricesEachSaleInItsTier(t *testing.T) {
	mesh := []sales.Sale{sale(me, monday.Add(time.Hour)), sale(rival, monday.Add(12*time.Hour))}
	for i := range mesh {
		mesh[i].Terms.Tier = record.Gold
	}
	for text, want := range map[string]record.Amount{
		`floor: "0.10"`: 150_000 + record.Gold.Markup(100_000),
		`floor: "0.25"`: 0, // The ask for gold is above the 0.30 that the seller was paid.
	} {
		p, err := policy.Parse([]byte(text))
		got := sales.Total(Seller{me, device, p}.Replay(mesh, record.DefaultParams())).Paid
		if got != want || err != nil {
			t.Errorf("%s: %v, %v; want %v", text, got, err, want)
		}
	}
}

func TestSummarize(t *testing.T) {
	at := record.At(monday) + hour // Sunday evening in the report's UTC-5 zone
	lines := []history.Line{{At: at - 99*hour, Offered: hour},
		{
			At: at, Offered: 2 * hour, Sold: hour / 2, Filled: hour / 4, Energy: 36e7,
			Electricity: 30_000, HandBack: &history.HandBack{Took: 7000, Late: true},
		}}
	r := Summarize([]sales.Sale{sale(me, monday.AddDate(0, 0, -3)), sale(me, at.Time())},
		lines, monday.Add(20*time.Hour).In(time.FixedZone("", -5*3600)), 2)
	var b strings.Builder
	if err := r.WriteCSV(&b, true); err != nil || !strings.Contains(b.String(),
		"\n2026-03-08,1,0,1800.000,0.150000,7200.000,1800.000,0.1250,1,0.100000,0.030000\n2026-03-09,0,") {
		t.Error(b.String(), err)
	}
	if _, longest, late := r.HandBackTimes(); longest != 7000 || late != 1 ||
		r.ByClass["silver, minutes"] != r.Total || r.Total.Leases != 1 || r.Use != lines[1].Use ||
		r.Forecast.Days != 4 {
		t.Errorf("%+v", r)
	}
}
