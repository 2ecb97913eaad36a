package job

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"idlemesh/gpu/internal/runner/contract"
)

// KeepFile is the name of the job input that lists the checkpoints to keep; see docs/internals/onnx-runner.md.
const KeepFile = contract.KeepFile

// BatchSizeMetric names the number in a line of metrics that weighs the others in a mean.
const BatchSizeMetric = contract.BatchSizeMetric

const maxKeepBytes = 32 << 20

// KeptPath returns the path under /out of a variable of a kept checkpoint.
func KeptPath(name, variable string) string {
	return contract.KeptDirectory + "/" + name + "/" + FileName(variable) + ".npy"
}

// A KeepPlan holds the points in a job at which it saves its variables as a named checkpoint. The zero value has none.
type KeepPlan struct {
	points []keepPoint
	best   map[string]float64
}

type keepPoint struct {
	contract.KeepPoint
	sum float64
}

// openKeepPlan reads the job's KeepFile into j.Keep, if the job has that input.
func (j *Job) openKeepPlan() error {
	if !j.Model.HasState() || !j.ReportsMetrics() {
		return fmt.Errorf("%s needs a model that has state and reports metrics", KeepFile)
	}
	f, done, err := j.open(KeepFile)
	if err != nil {
		return err
	}
	defer done()
	if j.Keep, err = readKeepPlan(f, j.Count()); err != nil {
		return fmt.Errorf("%s: %w", KeepFile, err)
	}
	return nil
}

// readKeepPlan parses a KeepFile. It leaves out the points that a job with the given number of samples does not reach.
func readKeepPlan(r io.Reader, samples int) (plan KeepPlan, _ error) {
	data, err := io.ReadAll(io.LimitReader(r, maxKeepBytes+1))
	if err != nil {
		return plan, err
	}
	// A decoded point takes far more memory than the shortest JSON for it, so the commas are counted before decoding.
	const commasPerPoint = 16
	text := string(data)
	if len(text) > maxKeepBytes || strings.Count(text, ",") > commasPerPoint*contract.MaxKeepPoints {
		return plan, errors.New("it is too large; keep fewer checkpoints")
	}
	var file contract.KeepPlan
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&file); err != nil {
		return plan, err
	}
	if err := checkPoints(file.Points); err != nil {
		return plan, err
	}
	for _, p := range file.Points {
		sum, err := strconv.ParseFloat(cmp.Or(p.Sum, "0"), 64)
		if err != nil {
			return plan, fmt.Errorf("the sum of %q is not a number", p.Name)
		}
		if p.After <= samples {
			plan.points = append(plan.points, keepPoint{p, sum})
		}
	}
	plan.best = map[string]float64{}
	for name, value := range file.Best {
		best, err := strconv.ParseFloat(value, 64)
		if err != nil || math.IsNaN(best) {
			return plan, fmt.Errorf("the best value of %.40q is not a number", name)
		}
		plan.best[name] = best
	}
	return plan, nil
}

// checkPoints returns an error unless the points are in order, and have valid ranges and names. Names become
// directories, so they must not differ only in case.
func checkPoints(points []contract.KeepPoint) error {
	if len(points) > contract.MaxKeepPoints {
		return fmt.Errorf("it has more than %d points; keep fewer checkpoints", contract.MaxKeepPoints)
	}
	spellings := map[string]string{}
	for i, p := range points {
		folded := strings.ToLower(p.Name)
		spellings[folded] = cmp.Or(spellings[folded], p.Name)
		switch {
		case !isKeptName(p.Name):
			return fmt.Errorf("invalid name %.40q: use letters, digits, hyphens and underscores", p.Name)
		case spellings[folded] != p.Name:
			return fmt.Errorf("the names %q and %q differ only in case", spellings[folded], p.Name)
		case p.After < 1 || i > 0 && p.After < points[i-1].After:
			return errors.New("the points must be in order, and follow the first sample")
		case p.Start < 0 || p.Start > p.After || p.Count < 0 || p.Count > math.MaxInt32:
			return fmt.Errorf("%q has an invalid range of samples", p.Name)
		}
	}
	return nil
}

func isKeptName(name string) bool {
	return name != "" && len(name) <= contract.MaxKeptNameBytes &&
		strings.Trim(name, contract.KeptNameCharacters) == "" && strings.TrimRight(name, ". ") == name
}

// Names returns the name of each point in order. A name can recur.
func (p KeepPlan) Names() (names []string) {
	for _, point := range p.points {
		names = append(names, point.Name)
	}
	return names
}

// DependsOnMetrics reports whether only the run can tell which points count.
func (p KeepPlan) DependsOnMetrics() bool {
	return slices.ContainsFunc(p.points, func(point keepPoint) bool { return point.Metric != "" })
}

// A Selector decides at which points of a plan a checkpoint is really saved. It reads only the printed lines of
// metrics, so that the Python package and a rank that replaces a lost one can repeat its decisions.
type Selector struct {
	done    int
	points  []keepPoint  // those that have not been reached
	waiting []*keepPoint // those whose mean has not begun, in the order of their starts
	summing []*keepPoint
	best    map[string]float64
}

// NewSelector returns a Selector for the job's first sample.
func (p KeepPlan) NewSelector() *Selector {
	s := &Selector{points: slices.Clone(p.points), best: maps.Clone(p.best)}
	for i, point := range s.points {
		if point.Metric != "" {
			s.waiting = append(s.waiting, &s.points[i])
		}
	}
	slices.SortFunc(s.waiting, func(a, b *keepPoint) int { return cmp.Compare(a.Start, b.Start) })
	return s
}

// Next returns the number of samples at the next point, or math.MaxInt if there is none.
func (s *Selector) Next() int {
	if len(s.points) == 0 {
		return math.MaxInt
	}
	return s.points[0].After
}

// Observe takes the next sample's line of metrics, and returns the names under which to keep the state after it.
func (s *Selector) Observe(line []byte) (names []string, _ error) {
	for len(s.waiting) > 0 && s.waiting[0].Start <= s.done {
		s.summing = append(s.summing, s.waiting[0])
		s.waiting = s.waiting[1:]
	}
	s.summing = slices.DeleteFunc(s.summing, func(p *keepPoint) bool { return p.After <= s.done })
	if err := s.add(line); err != nil {
		return nil, fmt.Errorf("invalid line of metrics: %w", err)
	}
	s.done++
	for ; s.Next() == s.done; s.points = s.points[1:] {
		if p := s.points[0]; p.Metric == "" || s.improve(p) {
			names = append(names, p.Name)
		}
	}
	return names, nil
}

// add adds a sample's line of metrics to the running mean of each point whose range of samples has begun.
func (s *Selector) add(line []byte) error {
	if len(s.summing) == 0 {
		return nil
	}
	var phases map[string]map[string]json.RawMessage
	if err := json.Unmarshal(line, &phases); err != nil {
		return err
	}
	for _, metrics := range phases {
		weight, err := strconv.ParseFloat(cmp.Or(string(metrics[BatchSizeMetric]), "1"), 64)
		if err != nil {
			return err
		}
		for _, p := range s.summing {
			text, ok := metrics[p.Metric]
			if !ok {
				continue
			}
			value, err := strconv.ParseFloat(strings.Trim(string(text), `"`), 64)
			if err != nil {
				return err
			}
			p.sum += float64(weight * value) // The conversion prevents a fused multiply-add, which Python lacks.
			p.Count += int(weight)
		}
	}
	return nil
}

// improve records a point's mean if it is the best so far, and reports whether it is.
func (s *Selector) improve(p keepPoint) bool {
	mean := p.sum / float64(p.Count)
	if p.Count == 0 || math.IsNaN(mean) {
		return false
	}
	if best, ok := s.best[p.Name]; ok && (p.Highest && mean <= best || !p.Highest && mean >= best) {
		return false
	}
	s.best[p.Name] = mean
	return true
}
