package trainer_test

import (
	"bytes"
	"encoding/xml"
	"errors"
	"io"
	"strings"
	"testing"

	"idlemesh/gpu/model/gguf"
	"idlemesh/gpu/model/modeltest"
	"idlemesh/gpu/model/train/trainer"
)

const verse = "The owl sleeps by day.\nThe fox sleeps by night.\nThe mill turns by water.\n"

var (
	text = []byte(strings.Repeat(verse, 20))
	plan = trainer.Plan{Dim: 32, Layers: 1, Heads: 2, Length: 32, Batch: 4, Rate: 0.01, Seed: 7}
)

func trainSteps(t *testing.T, c *trainer.Trainer, steps int) {
	t.Helper()
	for range steps {
		if err := c.Step(); err != nil {
			t.Fatal(err)
		}
	}
}

func written(t *testing.T, write func(io.Writer) error) []byte {
	t.Helper()
	var b bytes.Buffer
	if err := write(&b); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// TestResume checks that a resumed run is bit-identical to an uninterrupted one.
func TestResume(t *testing.T) {
	whole, err := trainer.New(modeltest.NewDevice(t, nil), text, plan)
	if err != nil {
		t.Fatal(err)
	}
	trainSteps(t, whole, 12)
	half := written(t, whole.WriteCheckpoint)
	trainSteps(t, whole, 12)
	c, err := trainer.Resume(modeltest.NewDevice(t, nil), text, bytes.NewReader(half), int64(len(half)))
	if err != nil {
		t.Fatal(err)
	}
	if c.Plan != whole.Plan {
		t.Errorf("it goes on as %+v, was %+v", c.Plan, whole.Plan)
	}
	trainSteps(t, c, 12)
	for name, write := range map[string][2]func(io.Writer) error{
		"checkpoint": {whole.WriteCheckpoint, c.WriteCheckpoint}, "picture": {whole.DrawLosses, c.DrawLosses},
	} {
		if a, b := written(t, write[0]), written(t, write[1]); !bytes.Equal(a, b) {
			t.Errorf("the %s differs after a stop", name)
		}
	}
}

func TestRefuses(t *testing.T) {
	for name, change := range map[string]func(p *trainer.Plan){
		"no layers":         func(p *trainer.Plan) { p.Layers = 0 },
		"heads that differ": func(p *trainer.Plan) { p.Heads = 3 },
		"a short text":      func(p *trainer.Plan) { p.Length = 1000 },
	} {
		p := plan
		change(&p)
		if _, err := trainer.New(modeltest.NewDevice(t, nil), text, p); err == nil {
			t.Errorf("%s: no error", name)
		}
	}
	c, err := trainer.New(modeltest.NewDevice(t, nil), text, plan)
	if err != nil {
		t.Fatal(err)
	}
	b := written(t, c.WriteModel)
	if _, err := trainer.Resume(modeltest.NewDevice(t, nil), text, bytes.NewReader(b),
		int64(len(b))); !errors.Is(err, gguf.ErrFormat) {
		t.Errorf("resuming from a model without optimizer state: got %v, want ErrFormat", err)
	}
}

func TestLossPlot(t *testing.T) {
	for steps, want := range map[int]int{0: 0, 1: 1, 5: 5, 1000: 280} {
		c := trainer.Trainer{Losses: make([]float64, steps)}
		for i := range c.Losses {
			c.Losses[i] = 5 / float64(i+1)
		}
		var svg struct {
			Line struct {
				Points string `xml:"points,attr"`
			} `xml:"polyline"`
		}
		if err := xml.Unmarshal(written(t, c.DrawLosses), &svg); err != nil {
			t.Fatal(err)
		}
		if got := len(strings.Fields(svg.Line.Points)); got != want {
			t.Errorf("%d steps have %d points, want %d", steps, got, want)
		}
	}
}
