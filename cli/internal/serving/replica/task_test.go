package replica

import (
	"context"
	"errors"
	"testing"
	"time"

	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/gpu/model/pipeline"
	"idlemesh/gpu/model/protocol"
)

func TestRequestFailsIfItsModelIsReplacedByOneForAnotherTask(t *testing.T) {
	withFixture(t, 0, Config{}, func(t *testing.T, w *fixture) {
		if _, err := w.SubmitTasks("m", "", []protocol.Task{{}}, free); !errors.Is(err, errReplaced) {
			t.Errorf("a language model took a task: %v", err)
		}
		group, err := w.Submit("m", "", []protocol.Request{{}}, free)
		if err != nil {
			t.Fatal(err)
		}
		defer group.Close()
		w.with(func() { w.entries[0].Pipeline = &catalogue.Pipeline{Task: pipeline.Rerank} })
		if _, err := group.Next(context.Background(), time.After(2*time.Second)); !errors.Is(err, errReplaced) {
			t.Errorf("got %v, want %v", err, errReplaced)
		}
		huge := protocol.Task{Speech: &protocol.Speech{PCM: make([]byte, protocol.MaxTask)}}
		if _, err := w.SubmitTasks("m", "", []protocol.Task{huge}, free); !errors.Is(err, ErrTooLarge) {
			t.Errorf("got %v, want %v", err, ErrTooLarge)
		}
	})
}
