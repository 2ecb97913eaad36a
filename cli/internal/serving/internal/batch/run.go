package batch

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"idlemesh/cli/internal/serving/apikey"
	"idlemesh/mesh/delay"
)

const (
	retryPause = time.Second
	// maxAttempts limits the tries of a request that fails for another reason than a lack of nodes.
	maxAttempts     = 5
	maxJournalBytes = 2 << 30
	// maxRunningBytes limits the bodies of one owner's running requests, over all of its batches.
	maxRunningBytes = 8 * maxLineBytes
)

// ErrNoCapacity is wrapped by an error of Config.Execute that waiting will cure, such as that no node is idle.
var ErrNoCapacity = errors.New("no capacity")

// An ending is a reason for which a batch stops before all of its requests have run.
type ending struct{ status, code, message string }

func (e ending) Error() string { return e.message }

var (
	errCancelled = ending{Cancelled, "batch_cancelled", "the batch was cancelled before this request finished"}
	errExpired   = ending{Expired, "batch_expired", "the batch expired before this request finished"}
	errTooLarge  = ending{Completed, "output_too_large", "the results exceed 2 GiB; send the rest in another batch"}
)

// Run processes batches until ctx is cancelled. Requests that are running then are neither recorded nor billed, and
// run again after the next Open.
func (s *Store) Run(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	budgets := map[string]*semaphore.Weighted{}
	for tick := time.Tick(time.Minute); ctx.Err() == nil; {
		s.expire(time.Now())
		s.mu.Lock()
		for id, b := range s.batches {
			if s.cancel[id] != nil || b.finished() {
				continue
			}
			life, cancel := context.WithCancelCause(ctx)
			s.cancel[id] = cancel
			if b.Status == Cancelling {
				cancel(errCancelled)
			}
			if budgets[b.Owner] == nil {
				budgets[b.Owner] = semaphore.NewWeighted(maxRunningBytes)
			}
			r := &run{Store: s, batch: *b, stop: cancel, budget: budgets[b.Owner]}
			running.Go(func() { r.supervise(life) })
		}
		s.mu.Unlock()
		select {
		case <-ctx.Done():
		case <-s.wake:
		case <-tick:
		}
	}
}

// A run is the processing of one batch, from its journal on.
type run struct {
	*Store
	batch   Batch
	stop    context.CancelCauseFunc
	journal *journal
	budget  *semaphore.Weighted // of maxRunningBytes
	models  modelOutcomes
}

// supervise runs a batch. After a disk error, Run starts it again at its next tick.
func (r *run) supervise(ctx context.Context) {
	ctx, cancel := context.WithDeadlineCause(ctx, time.Unix(r.batch.Created, 0).Add(Window), errExpired)
	defer cancel()
	if err := r.process(ctx); err != nil {
		r.cfg.Log.Warn("batch interrupted; it resumes within a minute", "batch", r.batch.ID, "why", err)
	}
	r.stop(nil)
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.Store.cancel, r.batch.ID)
}

func (r *run) process(ctx context.Context) (err error) {
	if r.journal, err = openJournal(r.path(r.batch.ID, journalFile)); err != nil {
		return err
	}
	defer r.journal.file.Close()
	if err := r.settle(); err != nil {
		return err
	}
	if err := r.recallModels(); err != nil {
		return err
	}
	finished := maps.Clone(r.journal.spans)
	results := make(chan result, max(r.cfg.Concurrency(r.batch.Model), 1))
	var dispatch errgroup.Group
	dispatch.Go(func() error { return r.dispatch(ctx, finished, results) })
	if err := cmp.Or(r.collect(results), dispatch.Wait()); err != nil {
		return err
	}
	end, ended := errors.AsType[ending](context.Cause(ctx))
	if len(r.journal.spans) == r.batch.Total && (!ended || r.journal.progress.Failed == 0) {
		end, ended = ending{status: Completed}, true
	}
	if !ended {
		return nil
	}
	return r.finish(end)
}

// A result is an entry with the amount that is held against its key's cap until the entry is billed.
type result struct {
	entry
	held apikey.Picocredits
}

func (r *run) eachRequest(f func(line int, q Request) bool) error {
	input, err := os.Open(r.path(r.batch.Input, dataFile))
	if err != nil {
		return err
	}
	defer input.Close()
	return eachLine(input, func(line int, text []byte) bool {
		var q Request
		_ = json.Unmarshal(text, &q) // Create has validated the line.
		return f(line, q)
	})
}

// dispatch runs the requests that are not finished, and closes results.
func (r *run) dispatch(ctx context.Context, finished map[int][2]int64, results chan<- result) error {
	defer close(results)
	var requests errgroup.Group
	requests.SetLimit(cap(results))
	err := r.eachRequest(func(line int, q Request) bool {
		size := int64(len(q.Body))
		if _, done := finished[line]; !done && r.budget.Acquire(ctx, size) == nil {
			requests.Go(func() error {
				defer r.budget.Release(size)
				if res, ok := r.answer(ctx, line, q); ok {
					results <- res
				}
				return nil
			})
		}
		return ctx.Err() == nil
	})
	return cmp.Or(err, requests.Wait())
}

// answer tries a request until it has a result. It reports false if the request is left for later, or for finish.
func (r *run) answer(ctx context.Context, line int, q Request) (result, bool) {
	model := q.model()
	for failures := 0; ctx.Err() == nil; delay.Sleep(ctx, retryPause) {
		if p := r.models.problem(model); p != nil {
			problem := &Problem{Code: p.Code, Message: p.Message}
			return result{entry: r.entry(line, q, Answer{}, problem)}, true
		}
		key, err := r.cfg.Keys.ByID(r.batch.Owner)
		if errors.Is(err, apikey.ErrUnknown) || errors.Is(err, apikey.ErrExpired) {
			problem := &Problem{Code: "invalid_api_key", Message: err.Error()}
			return result{entry: r.entry(line, q, Answer{}, problem)}, true
		}
		var a Answer
		var charged atomic.Uint64
		if err == nil {
			a, err = r.cfg.Execute(ctx, key, q, func(cost apikey.Picocredits) error {
				charged.Add(uint64(cost))
				return r.cfg.Meter.Hold(key, cost)
			})
		}
		r.models.observe(model, line, a, err)
		held := apikey.Picocredits(charged.Load())
		end, ended := errors.AsType[ending](context.Cause(ctx))
		if !errors.Is(err, ErrNoCapacity) && !errors.Is(err, ErrUnrunnable) {
			failures++
		}
		var problem *Problem
		switch {
		case err == nil && a.Status == 200:
		case err == nil:
			a.Usage = Usage{Cost: held, OnDemand: held}
		case ended && held > 0: // As on demand, the work for a request that its owner has stopped is billed.
			a = Answer{Cost: held, OnDemand: held}
			problem = &Problem{Code: end.code, Message: end.message}
		case failures >= maxAttempts && ctx.Err() == nil:
			r.cfg.Log.Warn("batch request failed", "batch", r.batch.ID, "line", line, "why", err)
			a = Answer{}
			problem = &Problem{Code: "server_error", Message: "the request failed repeatedly; see the server's log"}
		default:
			r.cfg.Meter.Release(r.batch.Owner, held)
			continue
		}
		return result{r.entry(line, q, a, problem), held}, true
	}
	return result{}, false
}

func (r *run) entry(line int, q Request, a Answer, problem *Problem) entry {
	id := fmt.Sprintf("batch_req_%s_%d", strings.TrimPrefix(r.batch.ID, "batch_"), line)
	fields := map[string]any{"id": id, "custom_id": q.CustomID, "response": nil, "error": problem}
	if problem == nil {
		fields["response"] = map[string]any{"status_code": a.Status, "request_id": id, "body": a.Body}
	}
	text, _ := json.Marshal(fields) // Execute returns valid JSON.
	return entry{Line: line, OK: a.Status == 200, Usage: a.Usage, Result: text}
}

// collect records and bills results until their channel is closed. Results that are ready together share one flush.
func (r *run) collect(results <-chan result) (err error) {
	for first := range results {
		entries, held := []entry{first.entry}, first.held
		for range len(results) {
			next := <-results
			entries, held = append(entries, next.entry), held+next.held
		}
		if err == nil {
			err = r.journal.append(entries)
		}
		r.cfg.Meter.Release(r.batch.Owner, held)
		if err == nil {
			err = r.settle()
		}
		if err != nil {
			r.stop(err)
		} else if r.journal.size > maxJournalBytes {
			r.stop(errTooLarge)
		}
	}
	return err
}

// settle bills the journal's total, and publishes its progress.
func (r *run) settle() error {
	key, err := r.cfg.Keys.ByID(r.batch.Owner)
	if err == nil || errors.Is(err, apikey.ErrExpired) {
		err = r.cfg.Meter.Settle(key, r.batch.ID, r.journal.progress.Cost)
	} else if errors.Is(err, apikey.ErrUnknown) { // A revoked key has no account left.
		err = nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.batches[r.batch.ID].Progress = r.journal.progress
	return err
}

// finish writes the results in the order of the input, and ends the batch. It can be repeated after a crash, because
// the IDs of the files derive from the batch's.
func (r *run) finish(end ending) error {
	p, now := r.journal.progress, time.Now().Unix()
	p.Failed = r.batch.Total - p.Completed
	var files [2]File
	for i, name := range []string{"output", "error"} {
		if [2]int{p.Completed, p.Failed}[i] == 0 {
			continue
		}
		f := File{
			ID: "file-" + strings.TrimPrefix(r.batch.ID, "batch_") + "-" + name, Owner: r.batch.Owner,
			Name: r.batch.ID + "_" + name + ".jsonl", Purpose: "batch_output",
			Created: now, Expires: now + int64(r.batch.Keep.Seconds()),
		}
		size, err := r.writeData(f.ID, func(w io.Writer) error { return r.writeResults(w, i == 0, end) })
		if err != nil {
			return err
		}
		f.Bytes = size
		files[i] = f
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, f := range files {
		if f.ID == "" {
			continue
		} else if err := r.addFileLocked(f); err != nil {
			return err
		}
	}
	b := *r.batches[r.batch.ID]
	b.Status, b.Ended, b.Progress, b.Output, b.Errors = end.status, now, p, files[0].ID, files[1].ID
	if problems := r.models.allProblems(); len(problems) > 0 && b.Status == Completed && p.Completed == 0 {
		b.Status, b.Problems = Failed, problems
	}
	if err := r.putLocked(b); err != nil {
		return err
	}
	r.cfg.Log.Info("batch ended", "batch", b.ID, "status", b.Status, "completed", p.Completed, "failed", p.Failed)
	r.cfg.Meter.Forget(b.Owner, b.ID)
	r.journal.file.Close()
	return os.Remove(r.path(b.ID, journalFile))
}

func (r *run) writeResults(w io.Writer, succeeded bool, end ending) (err error) {
	buffered := bufio.NewWriter(w)
	readErr := r.eachRequest(func(line int, q Request) bool {
		e, found, failed := r.journal.read(line)
		err = failed
		if !found {
			e = r.entry(line, q, Answer{}, &Problem{Code: end.code, Message: end.message})
		}
		if e.OK == succeeded {
			buffered.Write(append(e.Result, '\n')) // Flush reports any error.
		}
		return err == nil
	})
	return cmp.Or(err, readErr, buffered.Flush())
}
