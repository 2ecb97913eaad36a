package marketsim

import (
	"bytes"
	"cmp"
	"encoding/csv"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"

	"idlemesh/ledger/record"
)

// A Trace records when jobs arrived and when machines were idle.
type Trace struct {
	Jobs     []Job // sorted by At
	Machines []Availability
}

// A Job is a set of identical tasks that each need one device.
type Job struct {
	At    record.Millis // arrival time, relative to the start of the trace
	Takes record.Millis // run time on the reference GPU
	Tasks int
}

// An Availability lists one machine's idle windows between time 0 and Length.
type Availability struct {
	Windows []record.Window
	Length  record.Millis
}

const (
	traceLength    = 28 * day
	maxJobDuration = 8 * hour // longer jobs are treated as services and skipped
	maxTasks       = 200_000
	bom            = "\ufeff"
)

// ReadJobs parses a CSV file with the columns of Alibaba's GPU trace: creation_time, scheduled_time and deletion_time
// in seconds, and num_gpu. It returns the jobs of the last four weeks that ran on a GPU for between 30 seconds and 8
// hours, and the number of rows skipped.
func ReadJobs(text []byte) (jobs []Job, skipped int, err error) {
	r := newCSVReader(text)
	head, err := r.Read()
	for err == nil && isBlank(head) {
		head, err = r.Read()
	}
	if err != nil && err != io.EOF {
		return nil, 0, err
	}
	var columns [4]int
	for i, name := range []string{"creation_time", "scheduled_time", "deletion_time", "num_gpu"} {
		if columns[i] = slices.IndexFunc(head, func(h string) bool {
			return strings.EqualFold(strings.TrimSpace(h), name)
		}); columns[i] < 0 {
			return nil, 0, fmt.Errorf("column %s is missing: want a UTF-8 CSV file whose first line names the columns",
				name)
		}
	}
	rows, tasks := 0, 0
	for row, err := r.Read(); err != io.EOF; row, err = r.Read() {
		if err != nil {
			return nil, 0, err
		}
		if isBlank(row) {
			continue
		}
		j, err := readJob(row, columns, r.Comma != ',')
		if len(row) > len(head) && !isBlank(row[len(head):]) {
			err = fmt.Errorf("wrong number of fields: the row has %d, more than the header", len(row))
		}
		if err != nil {
			line, _ := r.FieldPos(0)
			return nil, 0, fmt.Errorf("line %d: %w", line, err)
		}
		rows++
		if j.Tasks > 0 && j.Takes >= minute/2 && j.Takes <= maxJobDuration {
			jobs, tasks = append(jobs, j), tasks+j.Tasks
		}
	}
	if tasks == 0 || tasks > maxTasks {
		return nil, 0, fmt.Errorf("the trace has %d usable tasks (GPU tasks of 30 seconds to 8 hours), want 1 to %d",
			tasks, maxTasks)
	}
	slices.SortStableFunc(jobs, func(x, y Job) int { return cmp.Compare(x.At, y.At) })
	start := max(jobs[0].At, jobs[len(jobs)-1].At-traceLength)
	jobs = slices.DeleteFunc(jobs, func(j Job) bool { return j.At < start })
	for i := range jobs {
		jobs[i].At -= start
	}
	return jobs, rows - len(jobs), nil
}

// newCSVReader returns a reader for any line ending, and for the separator that the header line uses.
func newCSVReader(text []byte) *csv.Reader {
	s := strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(strings.TrimPrefix(string(text), bom))
	r := csv.NewReader(strings.NewReader(s))
	header, _, _ := strings.Cut(strings.TrimLeft(s, ",;\t \n"), "\n")
	for _, separator := range ";\t" {
		if strings.Count(header, string(separator)) > strings.Count(header, string(r.Comma)) {
			r.Comma = separator
		}
	}
	r.FieldsPerRecord = -1 // A blank row may have any number of fields.
	return r
}

func isBlank(row []string) bool { return strings.TrimSpace(strings.Join(row, "")) == "" }

// readJob parses one CSV row. It returns the zero Job if the job never ran. Spreadsheets that separate fields with
// another character than a comma write a decimal comma, which is accepted unless it could be a thousands separator.
func readJob(row []string, columns [4]int, decimalComma bool) (_ Job, err error) {
	var v [4]float64
	for i, c := range columns {
		if c >= len(row) {
			return Job{}, fmt.Errorf("wrong number of fields: the row has %d, fewer than the header", len(row))
		}
		cell := strings.TrimSpace(row[c])
		if at := strings.LastIndexAny(cell, ".,"); decimalComma && at > 0 && at <= 3 && len(cell)-at == 4 {
			return Job{}, fmt.Errorf("%.40q is ambiguous: save the numbers without thousands separators", cell)
		} else if decimalComma {
			cell = strings.Replace(cell, ",", ".", 1)
		}
		if cell == "" {
			return Job{}, nil
		}
		if v[i], err = strconv.ParseFloat(cell, 64); err != nil || !(v[i] >= 0 && v[i] < 1e10) {
			return Job{}, fmt.Errorf("invalid value %.40q: want a non-negative number", cell)
		}
	}
	return Job{
		record.Millis(v[0] * 1000), record.Millis((v[2] - v[1]) * 1000), int(min(math.Ceil(v[3]), maxTasks+1)),
	}, nil
}

// ReadAvailability parses a SkyPilot spot trace. Samples are gap_seconds apart, and a positive sample means that the
// machine was available.
func ReadAvailability(text []byte) (a Availability, err error) {
	var file struct {
		Metadata struct {
			Gap float64 `json:"gap_seconds"`
		}
		Data []float64
	}
	if err := json.Unmarshal(bytes.TrimPrefix(text, []byte(bom)), &file); err != nil {
		return a, fmt.Errorf(`want JSON such as {"metadata": {"gap_seconds": 300}, "data": [0, 1, 1]}: %w`, err)
	}
	if g := file.Metadata.Gap; g < 60 || g > 86_400 {
		return a, fmt.Errorf("metadata.gap_seconds is %g: want 60 to 86400", g)
	}
	gap := record.Millis(file.Metadata.Gap * 1000)
	for _, n := range file.Data {
		if n > 0 {
			a.Windows = extend(a.Windows, record.Window{From: a.Length, Until: a.Length + gap})
		}
		a.Length += gap
	}
	if len(a.Windows) == 0 {
		return a, errors.New("the availability trace has no sample above 0, so the machine is never idle")
	}
	return a, nil
}

// Synthetic generates a four-week trace in which most jobs arrive during the day and most windows are short.
func Synthetic() (t Trace) {
	r := rand.New(rand.NewPCG(1, 1))
	around := func(median record.Millis) record.Millis {
		return record.Millis(float64(median) * math.Exp(1.2*r.NormFloat64()))
	}
	for at := record.Millis(0); at <= traceLength; at += minute {
		if r.Float64() < .04*(1-.7*math.Cos(2*math.Pi*float64(at)/float64(day))) || at == traceLength {
			t.Jobs = append(t.Jobs, Job{at, min(minute+around(15*minute), maxJobDuration), 1})
		}
	}
	for range 8 {
		var a Availability
		for a.Length < traceLength {
			from := a.Length + around(hour)
			a.Length = from + minute + around(2*hour)
			a.Windows = extend(a.Windows, record.Window{From: from, Until: a.Length})
		}
		t.Machines = append(t.Machines, a)
	}
	return t
}
