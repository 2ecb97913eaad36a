package job

import (
	"fmt"
	"strings"
	"testing"

	"idlemesh/gpu/internal/runner/contract"
)

const testPlan = `{"best": {"high": "2"}, "points": [
	{"name": "low", "after": 1, "metric": "m"},
	{"name": "low", "after": 3, "metric": "m", "start": 1},
	{"name": "high", "after": 3, "metric": "m", "start": 1, "highest": true},
	{"name": "low", "after": 4, "metric": "m", "start": 3},
	{"name": "high", "after": 4, "metric": "m", "start": 3, "highest": true, "sum": "5", "count": 2},
	{"name": "none", "after": 4, "metric": "m", "start": 4},
	{"name": "low", "after": 5, "metric": "m", "start": 4},
	{"name": "epoch 1", "after": 5}, {"name": "later", "after": 6}]}`

func TestSelectorKeepsTheFirstOfTheBest(t *testing.T) {
	plan, err := readKeepPlan(strings.NewReader(testPlan), 5)
	if err != nil || len(plan.Names()) != 8 {
		t.Fatal(plan.Names(), err)
	}
	for range 2 { // A selector leaves its plan as it was.
		s := plan.NewSelector()
		var got [][]string
		for _, metrics := range []string{`"m":"NaN"`, `"m":2`, `"other":9`, `"m":2`, `"m":"-Inf"`} {
			names, err := s.Observe([]byte(`{"train":{` + metrics + "}}\n"))
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, names)
		}
		if fmt.Sprint(got) != "[[] [] [low] [high] [low epoch 1]]" {
			t.Errorf("kept %v", got)
		}
	}
}

func TestSelectorWeighsBatchesByTheirSize(t *testing.T) {
	const text = `{"points": [{"name": "low", "after": 2, "metric": "m"}], "best": {"low": "2.5"}}`
	plan, err := readKeepPlan(strings.NewReader(text), 2)
	if err != nil {
		t.Fatal(err)
	}
	s := plan.NewSelector()
	for _, metrics := range []string{`"m":1,"` + BatchSizeMetric + `":8`, `"m":10`} {
		if _, err := s.Observe([]byte(`{"validation":{` + metrics + "}}\n")); err != nil {
			t.Fatal(err)
		}
	}
	if s.best["low"] != 2 {
		t.Errorf("the best mean is %v, want 2", s.best["low"])
	}
}

func TestInvalidKeepPlansAreRefused(t *testing.T) {
	const valid = `{"name":"a","after":2}`
	for _, points := range []string{
		`{"name":"..","after":1}`, `{"name":"a/b","after":1}`, `{"after":1}`, `{"name":"a"}`,
		`{"name":"a","after":1,"start":2}`, `{"name":"a","after":1,"sum":"x"}`, `{"name":"a","after":1,"other":1}`,
		`{"after":1,"name":"` + strings.Repeat("a", contract.MaxKeptNameBytes+1) + `"}`,
		valid + `,{"name":"b","after":1}`, valid + `,{"name":"A","after":2}`,
		strings.Repeat(valid+",", contract.MaxKeepPoints) + valid, valid + strings.Repeat(" ", maxKeepBytes),
	} {
		if _, err := readKeepPlan(strings.NewReader(`{"points":[`+points+`]}`), 5); err == nil {
			t.Errorf("accepted %.80s", points)
		}
	}
}

func FuzzKeepPlan(f *testing.F) {
	f.Add(testPlan, []byte(`{"train":{"m":1}}`))
	f.Fuzz(func(t *testing.T, text string, line []byte) {
		plan, err := readKeepPlan(strings.NewReader(text), 5)
		for s, done := plan.NewSelector(), 0; err == nil && done <= 5; done++ {
			if s.Next() <= done {
				t.Fatal("a point was passed over")
			}
			_, err = s.Observe(line)
		}
	})
}
