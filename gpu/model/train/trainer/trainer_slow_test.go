//go:build slow

package trainer_test

import (
	"bytes"
	"io"
	"strings"
	"testing"

	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/train/trainer"
)

// TestTrainedModelGeneratesItsText loads the written model with package llm.
//
// Slow: It trains a model until it has learnt its text.
func TestTrainedModelGeneratesItsText(t *testing.T) {
	c, err := trainer.New(modeltest.NewDevice(t, nil), text, plan)
	if err != nil {
		t.Fatal(err)
	}
	trainSteps(t, c, 250)
	if loss, err := c.Check(); err != nil || loss > 0.3 || c.Losses[0] < 4.5 {
		t.Errorf("the loss went from %.3f to %.3f, %v", c.Losses[0], loss, err)
	}
	b := written(t, c.WriteModel)
	m, err := llm.LoadInput(modeltest.NewDevice(t, b), "model",
		io.NewSectionReader(bytes.NewReader(b), 0, int64(len(b))), 0)
	if err != nil {
		t.Fatal(err)
	}
	var got strings.Builder
	if _, err := llm.Generate(m, m.Tokenizer, "The fox", 32, llm.SamplingParams{}, func(piece string, _ int) error {
		got.WriteString(piece)
		return nil
	}); err != nil || !strings.Contains(verse, got.String()) {
		t.Errorf("it says %q, %v", got.String(), err)
	}
}
