package cmd

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strings"
	"testing"
)

func waitForCancel(ctx context.Context, _ []byte) func() ([]byte, error) {
	<-ctx.Done()
	return func() ([]byte, error) { return nil, ctx.Err() }
}

func TestPipeRepliesInOrderUntilACallFails(t *testing.T) {
	open, w := io.Pipe()
	defer w.Close()
	in := io.MultiReader(strings.NewReader("\x02\x00\x00\x00a\n"+"\x00\x00\x00\x00"+"\x01\x00\x00\x00!"), open)
	ended := errors.New("the job has ended")
	allStarted := make(chan struct{})
	call := func(_ context.Context, b []byte) func() ([]byte, error) {
		if string(b) == "!" {
			close(allStarted)
			return func() ([]byte, error) { return nil, ended }
		}
		return func() ([]byte, error) {
			<-allStarted
			return bytes.ToUpper(b), nil
		}
	}
	var out bytes.Buffer
	err := pipeCalls(t.Context(), in, &out, pipeGreeting{MaxRequest: 2, MaxCalls: 3}, call)
	want := "\x1f\x00\x00\x00" + `{"max_request":2,"max_calls":3}` +
		"\x02\x00\x00\x00A\n" + "\x00\x00\x00\x00"
	if err != ended || out.String() != want {
		t.Errorf("got %q and the error %v", out.String(), err)
	}
}

func TestPipeEndsWithItsInput(t *testing.T) {
	for in, want := range map[string]string{
		"":                  "",
		"\x01\x00\x00\x00a": "",
		"\x01\x00":          "read a request's length",
		"\x02\x00\x00\x00":  "read a request",
		"\xff\xff\xff\xff":  "the limit is 2",
	} {
		greeting := pipeGreeting{MaxRequest: 2, MaxCalls: 1}
		err := pipeCalls(t.Context(), strings.NewReader(in), io.Discard, greeting, waitForCancel)
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got the error %v, want %q", in, err, want)
		}
	}
}

func FuzzReadFrames(f *testing.F) {
	f.Add([]byte("\x02\x00\x00\x00ab\x00\x00\x00\x00"))
	f.Add([]byte("\xff\xff\xff\xff"))
	f.Fuzz(func(t *testing.T, in []byte) {
		frames := make(chan []byte, len(in))
		err := readFrames(t.Context(), bytes.NewReader(in), 64, frames)
		close(frames)
		var again bytes.Buffer
		for frame := range frames {
			if err := writeFrame(&again, frame); err != nil {
				t.Fatal(err)
			}
		}
		if !bytes.HasPrefix(in, again.Bytes()) || (err == errPipeClosed) != (again.Len() == len(in)) {
			t.Errorf("read %q, and then the error %v", again.Bytes(), err)
		}
	})
}
