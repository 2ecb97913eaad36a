package batch

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"
	"unicode/utf8"

	"idlemesh/cli/internal/serving/apikey"
	"idlemesh/cli/internal/serving/internal/unused"
)

const (
	// Window is the time that a batch has to finish.
	Window = 24 * time.Hour

	maxRequests  = 50_000
	maxLineBytes = 4 << 20
	maxProblems  = 100
)

// These are the states of a batch. The last four are final.
const (
	InProgress = "in_progress"
	Cancelling = "cancelling"
	Completed  = "completed"
	Cancelled  = "cancelled"
	Expired    = "expired"
	Failed     = "failed"
)

// A Batch is a file of requests to be answered. Its JSON is its stored format.
type Batch struct {
	ID       string            `json:"id"`
	Owner    string            `json:"owner,omitempty"`
	Endpoint string            `json:"endpoint"`
	Model    string            `json:"model"` // of the first request
	Metadata map[string]string `json:"metadata"`
	Input    string            `json:"input_file_id"`
	Output   string            `json:"output_file_id,omitempty"`
	Errors   string            `json:"error_file_id,omitempty"`
	// Keep is how long the results are kept.
	Keep time.Duration `json:"keep_ns"`

	Status   string    `json:"status"`
	Problems []Problem `json:"problems,omitempty"` // of a failed batch
	// These fields are Unix times, and zero until they apply.
	Created    int64 `json:"created_at"`
	Cancelling int64 `json:"cancelling_at,omitempty"`
	Ended      int64 `json:"ended_at,omitempty"`

	Total    int `json:"total"`
	Progress `json:"progress"`
}

// Progress sums up the requests of a batch that have a result.
type Progress struct {
	Completed int `json:"completed"`
	Failed    int `json:"failed"`
	Usage
}

// Usage is what requests have used.
type Usage struct {
	Input     int                `json:"input_tokens"`
	Cached    int                `json:"cached_tokens"`
	Output    int                `json:"output_tokens"`
	Reasoning int                `json:"reasoning_tokens"`
	Cost      apikey.Picocredits `json:"cost_pcr"`
	// OnDemand estimates the cost of the same requests if each were sent alone.
	OnDemand apikey.Picocredits `json:"on_demand_pcr"`
}

// A Problem is a reason for which an input is invalid, or for which a request has no response.
type Problem struct {
	Code    string `json:"code"`
	Message string `json:"message"`
	Line    int    `json:"line,omitempty"`
}

// A Request is one line of an input.
type Request struct {
	CustomID string          `json:"custom_id"`
	Method   string          `json:"method"`
	URL      string          `json:"url"`
	Body     json.RawMessage `json:"body"`
}

// An Answer is the HTTP response to a Request. Usage matters only if the Status is 200.
type Answer struct {
	Status int
	Body   json.RawMessage
	Usage
}

func (b *Batch) finished() bool { return b.Status != InProgress && b.Status != Cancelling }

// eachLine calls f with each line that is not blank and its number, until f returns false.
func eachLine(r io.Reader, f func(number int, line []byte) bool) error {
	lines := bufio.NewScanner(r)
	lines.Buffer(nil, maxLineBytes)
	for number := 1; lines.Scan(); number++ {
		line := bytes.TrimSpace(bytes.TrimPrefix(lines.Bytes(), []byte("\ufeff")))
		if len(line) > 0 && !f(number, line) {
			return nil
		}
	}
	return lines.Err()
}

// validate counts the requests of an input and lists its problems. Bodies are checked only when they run.
func (b *Batch) validate(input io.Reader) error {
	ids, last := map[string]bool{}, 0
	report := func(code, format string, args ...any) {
		b.Problems = append(b.Problems, Problem{code, fmt.Sprintf(format, args...), last})
	}
	err := eachLine(input, func(number int, line []byte) bool {
		var r Request
		var body struct {
			Model  string
			Stream bool
		}
		b.Total, last = b.Total+1, number
		switch err := json.Unmarshal(line, &r); {
		case b.Total > maxRequests:
			report("too_many_requests", "a batch may have at most %d requests; split the file", maxRequests)
			return false
		case !utf8.Valid(line) || bytes.IndexByte(line, 0) >= 0:
			report("invalid_json_line", "the line is not UTF-8; save the file in that encoding")
		case err != nil:
			report("invalid_json_line",
				"each line must be one JSON object with custom_id, method, url and body: %.200v", err)
		case r.CustomID == "" || len(r.CustomID) > 512:
			report("invalid_request", "custom_id must be a text of 1 to 512 bytes")
		case ids[r.CustomID]:
			report("duplicate_custom_id", "custom_id %.80q is used by an earlier line", r.CustomID)
		case r.Method != "POST" || r.URL != b.Endpoint:
			report("mismatched_endpoint", "method %.10q and url %.80q must be POST and the batch's endpoint %s",
				r.Method, r.URL, b.Endpoint)
		case json.Unmarshal(r.Body, &body) != nil || body.Model == "" || len(body.Model) > 512 || body.Stream:
			report("invalid_request", "body must be an object with a model, and without stream")
		default:
			if keys := unused.Fields(line, r); len(keys) > 0 {
				report("invalid_request", "%.100q is outside the body; move it there, or remove it", keys[0])
			}
		}
		ids[r.CustomID], b.Model = true, cmp.Or(b.Model, fmt.Sprintf("%.100s", body.Model))
		return len(b.Problems) < maxProblems
	})
	last++
	if errors.Is(err, bufio.ErrTooLong) {
		report("line_too_long", "a line may have at most %d MiB", maxLineBytes>>20)
		return nil
	} else if b.Total == 0 {
		report("empty_file", "the file has no requests")
	}
	return err
}

// Create validates and queues a batch, of which Owner, Endpoint, Input, Metadata and Keep must be set. A batch with an
// invalid input is stored as failed.
func (s *Store) Create(b Batch) (Batch, error) {
	input, err := s.Content(b.Owner, b.Input)
	if err != nil {
		return b, err
	}
	defer input.Close()
	b.ID, b.Status, b.Created = s.newID("batch_"), InProgress, time.Now().Unix()
	if err := b.validate(input); err != nil {
		return b, err
	} else if len(b.Problems) > 0 {
		b.Status, b.Ended, b.Total = Failed, b.Created, 0
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	_, err = s.fileLocked(b.Owner, b.Input) // The file may have been deleted meanwhile.
	if err := cmp.Or(err, s.checkQuotaLocked(b.Owner), s.checkBatchQuotaLocked(b.Owner)); err != nil {
		return b, err
	}
	select {
	case s.wake <- struct{}{}:
	default:
	}
	return b, s.putLocked(b)
}

func (s *Store) checkBatchQuotaLocked(owner string) error {
	var all, unfinished int
	for _, b := range s.batches {
		if b.Owner != owner {
			continue
		}
		all++
		if !b.finished() {
			unfinished++
		}
	}
	if unfinished >= maxUnfinished || all >= maxOwnerItems {
		return fmt.Errorf("%w of %d unfinished batches, or %d in 30 days; wait for some to end",
			ErrQuota, maxUnfinished, maxOwnerItems)
	}
	return nil
}

func (s *Store) putLocked(b Batch) error {
	err := s.save(b.ID, b)
	if err == nil {
		s.batches[b.ID] = &b
	}
	return err
}

// Batch returns one batch of an owner.
func (s *Store) Batch(owner, id string) (Batch, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.batchLocked(owner, id)
}

func (s *Store) batchLocked(owner, id string) (Batch, error) {
	if b := s.batches[id]; b != nil && b.Owner == owner {
		return *b, nil
	}
	return Batch{}, ErrNotFound
}

// Batches returns an owner's batches, the newest first.
func (s *Store) Batches(owner string) (all []Batch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, b := range s.batches {
		if b.Owner == owner {
			all = append(all, *b)
		}
	}
	slices.SortFunc(all, func(a, b Batch) int { return cmp.Compare(b.ID, a.ID) })
	return all
}

// Cancel stops a batch. It keeps the results so far.
func (s *Store) Cancel(owner, id string) (Batch, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	b, err := s.batchLocked(owner, id)
	if err != nil || b.Cancelling != 0 {
		return b, err
	} else if b.finished() {
		return b, fmt.Errorf("%w: the batch has already ended", ErrConflict)
	}
	b.Status, b.Cancelling = Cancelling, time.Now().Unix()
	if err = s.putLocked(b); err == nil && s.cancel[id] != nil {
		s.cancel[id](errCancelled)
	}
	return b, err
}
