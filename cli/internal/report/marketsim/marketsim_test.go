package marketsim

import (
	"math"
	"reflect"
	"strings"
	"testing"

	"idlemesh/ledger/record"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func idle(id byte, ask record.Amount, from, until record.Millis) machine {
	return machine{
		id: record.NodeID{id}, device: record.Device{Speed: 1000}, ask: ask,
		windows: []record.Window{{From: Epoch + from, Until: Epoch + until}},
	}
}

func job(id byte, at, takes record.Millis) arrival {
	return arrival{Job{Epoch + at, takes, 1}, record.Ref{id}, record.Work(takes) * 1e6}
}

func TestSmallScenariosMatchExpectedResults(t *testing.T) {
	const held = 3610.0 / 3600 // hours that a device is occupied for one hour of work, including staging
	two := Scenario{Epoch, []machine{idle(1, 300_000, 0, day), idle(2, 100_000, 0, day)}, []arrival{job(1, 0, hour)}}
	// The owner reclaims the device after 1,800 s, of which 1,740 s of work are checkpointed.
	cut := Scenario{Epoch, []machine{idle(1, 100_000, 0, hour/2), idle(2, 100_000, hour, day)}, two.jobs}
	line := Scenario{
		Epoch, []machine{idle(1, 100_000, hour, day)}, []arrival{job(1, 0, 110*minute), job(2, minute, 10*minute)},
	}
	for name, tc := range map[string]struct {
		s               Scenario
		by              Scheduler
		cost, paid, p95 float64
	}{
		"the first node":                           {two, FirstFit, .3 * held, .3, 0},
		"the cheapest node":                        {two, CheapestFirst, .1 * held, .1, 0},
		"at the second price":                      {two, Market, .1 * held, .3, 0},
		"lost work adds to the cost":               {cut, FirstFit, .1 * (1800 + 1870) / 3600, .1, 1800},
		"the oldest first":                         {line, FirstFit, .1 * held, .1, 3540 + 6610},
		"the short one first":                      {line, EasyHRRN, .1 * held, .1, 3600 + 610},
		"the market also runs the short job first": {line, Market, .1 * held, .46, 3600 + 610},
	} {
		o := must(tc.s.Run(t.Context(), tc.by))
		if math.Abs(o.Cost-tc.cost) > 1e-6 || math.Abs(o.Paid-tc.paid) > .01 || o.P95 != tc.p95 || o.Unfinished > 0 {
			t.Errorf("%s: cost %v, paid %v, wait %v, unfinished %d; want %v, %v, %v",
				name, o.Cost, o.Paid, o.P95, o.Unfinished, tc.cost, tc.paid, tc.p95)
		}
	}
}

func TestWorkIsConservedAndRunsAreDeterministic(t *testing.T) {
	trace := Synthetic()
	trace.Jobs = trace.Jobs[:300]
	trace.Jobs[7].Tasks = 9
	s := must(trace.Draw(1000, 12, .9))
	o, work := must(s.Run(t.Context(), Market)), record.Work(0)
	for _, x := range o.Sales {
		work += x.Work
		if x.Rate < x.Device.Rate(x.Ask) || x.Rate > record.DefaultParams().Reserve {
			t.Fatalf("paid outside ask and ceiling: %+v", x)
		}
	}
	for _, j := range trace.Jobs {
		work -= record.Work(j.Takes) * 1e6 * record.Work(j.Tasks)
	}
	if work != 0 || !reflect.DeepEqual(o, must(s.Run(t.Context(), Market))) {
		t.Errorf("%d ns too much work, or the second run differs", int64(work))
	}
}

func TestBound(t *testing.T) {
	nodes := []machine{idle(1, 300_000, 0, day), idle(2, 100_000, 0, 3*hour)}
	for name, tc := range map[string]struct {
		comes, until record.Millis
		want         float64
	}{
		"the cheap node does all":                           {0, day, .1},
		"both nodes are needed to meet the deadline":        {0, hour, .2},
		"work arrives shortly before the cheap node leaves": {150 * minute, day, .25},
	} {
		s := Scenario{Epoch, nodes, []arrival{job(1, tc.comes, 2*hour)}}
		if got := s.leastCost(2, Epoch+tc.until); math.Abs(got-tc.want) > 1e-9 {
			t.Errorf("%s: %v, want %v", name, got, tc.want)
		}
	}
	trace := Synthetic()
	trace.Jobs = trace.Jobs[:50]
	for seed := range uint64(10) {
		if o := must(must(trace.Draw(1000+seed, 3, .9)).Run(t.Context(), CheapestFirst)); o.Bound > o.Cost ||
			o.Bound < o.Cost/2 {
			t.Errorf("seed %d: a cost of %v with a bound of %v", seed, o.Cost, o.Bound)
		}
	}
}

func TestInterval(t *testing.T) {
	v := interval([]float64{1, 2, 3, 4, 5, 6}, func(x float64) float64 { return x })
	if v.Mean != 3.5 || math.Abs(v.Margin-1.963) > .005 || math.Abs(studentT(19)-2.093) > .001 {
		t.Errorf("%+v, t(19) = %v", v, studentT(19))
	}
}

const header = "creation_time,scheduled_time,deletion_time,num_gpu\n"

func TestReadJobs(t *testing.T) {
	jobs, skipped, err := ReadJobs([]byte(bom +
		"Num_GPU, deletion_time,name,scheduled_time,creation_time\r\n" +
		"2,170,\"a,b\",110,100\r\n\r\n1,9,c,,5\r\n1, 80.5,d,40,40"))
	if want := []Job{{0, 40_500, 1}, {minute, minute, 2}}; err != nil || skipped != 1 ||
		!reflect.DeepEqual(jobs, want) {
		t.Errorf("%v, %d skipped, %v", jobs, skipped, err)
	}
	for text, want := range map[string]string{
		"": "is missing", header: "0 usable tasks", header + "1,1,NaN,1": "line 2", header + "1,1": "line 2",
		header + "1,1,99,9e9": "want 1 to",
	} {
		if _, _, err := ReadJobs([]byte(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}

func FuzzTrace(f *testing.F) {
	f.Add(header+"0,0,60,1\n9,9,99,2", `{"metadata":{"gap_seconds":6000},"data":[0,1]}`)
	f.Fuzz(func(t *testing.T, table, samples string) {
		jobs, _, _ := ReadJobs([]byte(table))
		if a, err := ReadAvailability([]byte(samples)); err == nil {
			if s, err := (Trace{jobs, []Availability{a}}).Draw(1, 2, .5); err == nil &&
				s.jobs[len(jobs)-1].At != s.Until {
				t.Error("the last job does not arrive at Scenario.Until")
			}
		}
	})
}
