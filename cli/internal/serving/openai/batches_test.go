package openai

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"mime/multipart"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/cli/internal/serving/apikey"
	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/cli/internal/serving/internal/batch"
	"idlemesh/cli/internal/serving/replica"
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

func (s *server) uploadFile(t *testing.T, key, purpose, content string) (status int, id string) {
	var body bytes.Buffer
	form := multipart.NewWriter(&body)
	must(form.CreateFormFile("file", "in.jsonl")).Write([]byte(content))
	form.WriteField("purpose", purpose)
	form.Close()
	w, r := httptest.NewRecorder(), httptest.NewRequest("POST", "http://localhost/v1/files", &body)
	r.Header.Set("Content-Type", form.FormDataContentType())
	r.Header.Set("Authorization", "Bearer "+key)
	s.http.ServeHTTP(w, r)
	id, _ = at(s.conforms(t, "File", w.Body.String()), "id").(string)
	return w.Code, id
}

func (s *server) startBatch(t *testing.T, key, endpoint string, fields ...string) (batch any) {
	var lines string
	for i, f := range fields {
		lines += fmt.Sprintf(`{"custom_id":"r%d","method":"POST","url":%q,"body":%s}`+"\r\n\n", i, endpoint,
			with("POST "+endpoint, f))
	}
	_, file := s.uploadFile(t, key, "batch", "\ufeff"+lines)
	_, all := s.send(
		t,
		"POST /v1/batches",
		key,
		fmt.Sprintf(`{"input_file_id":%q,"endpoint":%q,"completion_window":"24h"}`, file, endpoint),
	)
	return all[0]
}

// await returns a batch once it has ended, with the lines of its output and error files.
func (s *server) await(t *testing.T, key string, batch any) (_ any, results, errors []any) {
	for ; at(batch, "status") == "in_progress" || at(batch,
		"status") == "cancelling"; time.Sleep(5 * time.Millisecond) {
		w, _ := s.send(t, fmt.Sprint("GET /v1/batches/", at(batch, "id")), key, "")
		batch = s.conforms(t, "Batch", w.Body.String())
	}
	read := func(field string) (lines []any) {
		if id := at(batch, field); id != nil {
			_, lines = s.send(t, fmt.Sprint("GET /v1/files/", id, "/content"), key, "")
		}
		return lines
	}
	return batch, read("output_file_id"), read("error_file_id")
}

func TestBatchAnswersAndBillsEachEndpoint(t *testing.T) {
	s := newServer(t)
	key, total := must(s.keys.Add(apikey.Key{Name: "own"})), 0.0
	for endpoint := range batchEndpoints {
		batch, results, errors := s.await(
			t,
			key,
			s.startBatch(t, key, endpoint, `"user":"a"`, `"model":"none"`, `"user":"b"`),
		)
		first, _ := at(results, "0 response body usage cost").(float64)
		second, _ := at(results, "1 response body usage cost").(float64)
		total += first + second
		if fmt.Sprint(at(batch, "request_counts")) != "map[completed:2 failed:1 total:3]" ||
			at(results, "1 custom_id") != "r2" || at(errors, "0 response status_code") != 404.0 || first == 0 ||
			math.Abs(at(batch, "usage cost").(float64)-first-second) > 1e-13 ||
			at(batch, "usage estimated_on_demand_cost") != at(batch, "usage output_tokens") {
			t.Errorf("%s: %v\n%v\n%v", endpoint, batch, results, errors)
		}
	}
	if spent := must(s.keys.Spent(must(s.keys.Check(key)))).Credits(); math.Abs(spent-total) > 1e-13 {
		t.Errorf("the key was charged %g for results that cost %g", spent, total)
	}
}

func TestBatchesAndFilesBelongToTheirKey(t *testing.T) {
	s := newServer(t)
	own, other := must(s.keys.Add(apikey.Key{Name: "own"})), must(s.keys.Add(apikey.Key{Name: "other"}))
	batch := s.startBatch(t, own, "/v1/completions", `"model":"cold"`)
	id, file := at(batch, "id").(string), at(batch, "input_file_id").(string)
	create := `{"input_file_id":"` + file + `","endpoint":"/v1/completions","completion_window":"24h"}`
	for _, key := range []string{other, "no key"} {
		for _, route := range []string{
			"GET /v1/batches/" + id, "POST /v1/batches/" + id + "/cancel", "POST /v1/batches", "GET /v1/files/" + file,
			"GET /v1/files/" + file + "/content", "DELETE /v1/files/" + file, "GET /v1/files", "GET /v1/batches",
		} {
			if w, all := s.send(t, route, key, create); w.Code != 404 && fmt.Sprint(at(all, "0 data")) != "[]" {
				t.Errorf("%s: %d %s", route, w.Code, w.Body)
			}
		}
	}
	if _, all := s.send(t, "DELETE /v1/files/"+file, own, ""); at(all, "0 error code") != "invalid_state" {
		t.Errorf("deleting the input of a running batch: %v", all)
	}
	s.send(t, "POST /v1/batches/"+id+"/cancel", own, "")
	if batch, _, errors := s.await(t, own, batch); at(batch, "status") != "cancelled" ||
		at(errors, "0 error code") != "batch_cancelled" {
		t.Errorf("after cancelling: %v, %v", batch, errors)
	}
	if w, _ := s.send(t, "DELETE /v1/files/"+file, own, ""); w.Code != 200 {
		t.Errorf("deleting the input afterwards: %s", w.Body)
	}
}

func TestBatchStopsAtTheCapAndRefusesBadInput(t *testing.T) {
	s := newServer(t)
	key := must(s.keys.Add(apikey.Key{Name: "poor", Cap: 5}))
	_, _, errors := s.await(
		t,
		key,
		s.startBatch(t, key, "/v1/completions", strings.Fields(strings.Repeat(`"max_tokens":150 `, 20))...),
	)
	if spent := must(s.keys.Spent(must(s.keys.Check(key)))); len(errors) < 10 || spent.Amount() != 5 ||
		at(errors, "9 response body error code") != "insufficient_quota" {
		t.Errorf("spent %d, with the errors %v", spent, errors)
	}
	if batch := s.startBatch(t, "", "/v1/completions", `"n":1`, `"stream":true`); at(
		batch,
		"errors data 0 line",
	) != 3.0 {
		t.Errorf("a line with stream: %v", batch)
	}
	if status, _ := s.uploadFile(t, "", "fine-tune", "{}"); status != 400 {
		t.Errorf("another purpose: %d", status)
	}
}

func TestBatchRefusesAnUnknownField(t *testing.T) {
	s := newServer(t)
	_, results, errors := s.await(t, "", s.startBatch(t, "", "/v1/chat/completions", `"temprature":0`))
	if got := at(errors, "0 response body error param"); len(results) > 0 || got != "temprature" {
		t.Errorf("got %v and %v", results, errors)
	}
}

func TestListingFilesContinuesAfterADeletedOne(t *testing.T) {
	for _, order := range []string{"asc", "desc"} {
		s := newServer(t)
		for range 2 {
			s.await(t, "", s.startBatch(t, "", "/v1/completions", `"seed":1`))
		}
		deleted := 0
		for after, more := "", true; more; deleted++ {
			w, page := s.send(t, "GET /v1/files?limit=1&order="+order+"&after="+after, "", "")
			if after, _ = at(page, "0 last_id").(string); after == "" {
				t.Fatalf("%s, after %d files: %s", order, deleted, w.Body)
			}
			more = at(page, "0 has_more") == true
			s.send(t, "DELETE /v1/files/"+after, "", "")
		}
		if deleted != 4 {
			t.Errorf("%s: listed %d files, want two inputs and two outputs", order, deleted)
		}
		if w, _ := s.send(t, "GET /v1/files?after=nonsense", "", ""); w.Code != 400 {
			t.Errorf("an invalid cursor gave %d", w.Code)
		}
	}
}

func TestBatchWaitsOnlyIfSomeNodeCouldRunTheModel(t *testing.T) {
	entries := []catalogue.Entry{{Name: "m", Batch: 1, Context: 200}}
	noMatch := errors.Join(replica.ErrNoNode, wire.Refuse(wire.NoMatch, "too large"))
	for cause, want := range map[error]error{
		replica.ErrNoNode: batch.ErrNoCapacity,
		noMatch:           batch.ErrUnrunnable,
		errors.Join(noMatch, replica.ErrEmptyMesh): batch.ErrNoCapacity,
	} {
		synctest.Test(t, func(t *testing.T) {
			log := slog.New(slog.DiscardHandler)
			launch := func(context.Context, *catalogue.Entry, []record.NodeID) (replica.Job, error) {
				return replica.Job{}, cause
			}
			pool := replica.New(func() []catalogue.Entry { return entries }, launch, replica.Config{Log: log})
			go pool.Run(t.Context())
			b := must(OpenBatches(BatchConfig{API: API{Pool: pool, Log: log}, Dir: t.TempDir()}))
			q := batch.Request{Method: "POST", URL: "/v1/completions", Body: []byte(`{"model":"m","prompt":"a"}`)}
			_, err := b.execute(t.Context(), apikey.Key{}, q, func(apikey.Picocredits) error { return nil })
			if !errors.Is(err, want) || !errors.Is(err, cause) {
				t.Errorf("got %v, want %v with its cause", err, want)
			}
		})
	}
}
