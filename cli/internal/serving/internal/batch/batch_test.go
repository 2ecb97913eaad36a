package batch

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/cli/internal/serving/apikey"
	"idlemesh/mesh/delay"
)

const price = 7

// A fixture is a store whose requests take a second each. It can be restarted without closing its meter, as by a kill.
type fixture struct {
	*Store
	t    *testing.T
	cfg  Config
	key  apikey.Key
	stop func()
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func withFixture(t *testing.T, fails func(Request) error, test func(*fixture)) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{t: t, cfg: Config{
			Dir: dir + "/batches", Keys: apikey.In(dir), Log: slog.New(slog.DiscardHandler),
			Concurrency: func(string) int { return 4 },
			Execute: func(ctx context.Context, _ apikey.Key, r Request,
				charge func(apikey.Picocredits) error) (Answer, error) {
				err := errors.Join(fails(r), charge(price))
				delay.Sleep(ctx, time.Second)
				return Answer{Status: 200, Body: r.Body, Cost: price}, errors.Join(err, ctx.Err())
			},
		}}
		f.key = must(f.cfg.Keys.Check(must(f.cfg.Keys.Add(apikey.Key{Name: "k"}))))
		f.start()
		defer func() { f.stop() }()
		test(f)
	})
}

func (f *fixture) start() {
	f.cfg.Meter = apikey.NewMeter(f.cfg.Keys)
	f.Store = must(Open(f.cfg))
	ctx, cancel := context.WithCancel(f.t.Context())
	var run sync.WaitGroup
	run.Go(func() { f.Run(ctx) })
	f.stop = func() { cancel(); run.Wait() }
}

func lines(n int) string {
	var text strings.Builder
	for i := range n {
		fmt.Fprintf(&text, `{"custom_id":"%d","method":"POST","url":"/u","body":{"model":"m"}}`+"\n", i)
	}
	return text.String()
}

func (f *fixture) upload(text string) (File, error) {
	return f.Upload(f.key.ID, func(w io.Writer) (string, time.Duration, error) {
		_, err := io.WriteString(w, text)
		return "in", time.Hour, err
	})
}

func (f *fixture) create(text string) Batch {
	return must(f.Create(Batch{Owner: f.key.ID, Endpoint: "/u", Input: must(f.upload(text)).ID, Keep: Retention}))
}

func (f *fixture) read(id string) string {
	file := must(f.Content(f.key.ID, id))
	defer file.Close()
	return string(must(io.ReadAll(file)))
}

func succeed(Request) error { return nil }

func TestEachRequestIsAnsweredAndBilledOnceAcrossKills(t *testing.T) {
	withFixture(t, succeed, func(f *fixture) {
		b, spent := f.create(lines(40)), string(f.cfg.Keys)+"/"+f.key.ID+".spent"
		for kill := range 3 {
			time.Sleep(1500 * time.Millisecond)
			earlier := must(os.ReadFile(spent))
			time.Sleep(time.Second)
			f.stop()
			path := f.path(b.ID, journalFile)
			if kill == 0 { // The kill came while an entry was written.
				os.WriteFile(path, append(must(os.ReadFile(path)), `{"line":39,"ok":tr`...), 0o600)
			} else if kill == 1 { // The kill came between writing entries and billing them.
				os.WriteFile(spent, earlier, 0o600)
			}
			f.start()
		}
		time.Sleep(time.Minute)
		b = must(f.Batch(f.key.ID, b.ID))
		results := strings.Split(strings.TrimSpace(f.read(b.Output)), "\n")
		for i, line := range results {
			if !strings.Contains(line, fmt.Sprintf(`"custom_id":"%d"`, i)) {
				t.Errorf("line %d is %s", i, line)
			}
		}
		if paid := must(f.cfg.Keys.Spent(f.key)); b.Status != Completed || len(results) != 40 || paid != 40*price ||
			b.Cost != paid {
			t.Errorf("%+v has %d results, and the key paid %d", b, len(results), paid)
		}
	})
}

func TestBatchWaitsForCapacityUntilItExpires(t *testing.T) {
	var began time.Time
	withFixture(t, func(r Request) error {
		switch {
		case r.CustomID == "0" && time.Since(began) < 8*time.Minute:
			return ErrNoCapacity
		case r.CustomID == "1":
			time.Sleep(time.Minute)
			return ErrNoCapacity
		case r.CustomID == "2":
			return errors.New("broken")
		}
		return nil
	}, func(f *fixture) {
		began = time.Now()
		b := f.create(lines(3))
		time.Sleep(Window + 2*time.Minute)
		b = must(f.Batch(f.key.ID, b.ID))
		if failed := f.read(b.Errors); b.Status != Expired || b.Completed != 1 || b.Failed != 2 ||
			!strings.Contains(
				failed,
				"batch_expired",
			) || !strings.Contains(failed, "server_error") || b.Cost > 2*price {
			t.Errorf("%+v: %s", b, failed)
		}
		f.expire(time.Now().Add(Retention))
		if left := must(os.ReadDir(f.cfg.Dir)); len(left)+len(f.Files(f.key.ID))+len(f.Batches(f.key.ID)) > 0 {
			t.Errorf("%v remain after the retention", left)
		}
	})
}

func TestRevokedKeyStopsItsBatch(t *testing.T) {
	withFixture(t, succeed, func(f *fixture) {
		b := f.create(lines(20))
		time.Sleep(1500 * time.Millisecond)
		must(f.cfg.Keys.Remove("k"))
		time.Sleep(time.Minute)
		if b = must(f.Batch(f.key.ID, b.ID)); b.Completed != 8 ||
			strings.Count(f.read(b.Errors), "invalid_api_key") != 12 {
			t.Errorf("%+v", b)
		}
	})
}

func TestQuotas(t *testing.T) {
	withFixture(t, succeed, func(f *fixture) {
		for range maxUnfinished {
			f.create(lines(1))
		}
		if _, err := f.Create(Batch{Owner: f.key.ID, Endpoint: "/u", Input: f.Files(f.key.ID)[0].ID}); !errors.Is(
			err,
			ErrQuota,
		) {
			t.Errorf("one more batch: %v", err)
		}
		f.mu.Lock()
		f.files["large"] = File{Owner: f.key.ID, Bytes: maxOwnerBytes}
		f.mu.Unlock()
		if _, err := f.upload("x"); !errors.Is(err, ErrQuota) {
			t.Errorf("one more file: %v", err)
		}
	})
}

var invalidInputs = map[string]string{
	"\n":                                     "empty_file",
	lines(1) + lines(1):                      "duplicate_custom_id",
	"[" + lines(1):                           "invalid_json_line",
	"\xff\xfe{\x00":                          "invalid_json_line",
	strings.Replace(lines(1), "/u", "/v", 1): "mismatched_endpoint",
	strings.Replace(lines(1), "model", "mo", 1): "invalid_request",
}

func TestValidation(t *testing.T) {
	check := func(text, want string) {
		b := Batch{Endpoint: "/u"}
		if err := b.validate(strings.NewReader(text)); err != nil || len(b.Problems) != 1 ||
			b.Problems[0].Code != want {
			t.Errorf("%.80q: %v, %v; want %s", text, b.Problems, err, want)
		}
	}
	for text, want := range invalidInputs {
		check(text, want)
	}
	check(strings.Repeat("x", maxLineBytes+1), "line_too_long")
	check(lines(maxRequests+1), "too_many_requests")
}

func FuzzValidate(f *testing.F) {
	for text := range invalidInputs {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		b := Batch{Endpoint: "/u"}
		if err := b.validate(strings.NewReader(text)); err != nil ||
			len(b.Problems) == 0 && (b.Total == 0 || b.Model == "") {
			t.Errorf("%+v, %v", b, err)
		}
	})
}
