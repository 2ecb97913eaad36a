package dashboard

import (
	"math"
	"strings"
	"testing"

	"idlemesh/cli/internal/localnode"
	"idlemesh/mesh/wire"
)

func TestNumbersHaveNoNeedlessExponent(t *testing.T) {
	for v, want := range map[float64]string{
		153_600: "153600", 1e6: "1000000", 0: "0", -2.71828: "-2.718", 2e-5: "0.00002", 999.99: "1000",
		1e20: "1e+20", 1e-30: "1e-30", math.Inf(1): "+Inf",
	} {
		if got := formatNumber(v); got != want {
			t.Errorf("%g is written as %s, want %s", v, got, want)
		}
	}
}

func TestValidationSharesTheAxesOfTraining(t *testing.T) {
	curves := curvesOf("step,val_accuracy,validation_loss,training_loss\n0,0.5,5,\n5,,,3\n10,0.9,2,1\n")
	if len(curves) != 2 || curves[0].Validation == nil || curves[1].Name != "val_accuracy" {
		t.Fatalf("want the losses in one curve, and the accuracy in another: %+v", curves)
	}
	c := curves[0]
	if c.Points != "50.0,50.0 100.0,95.0 " || c.Validation.Points != "0.0,5.0 100.0,72.5 " || c.From != "step 0" {
		t.Errorf("%+v with %+v", c, c.Validation)
	}
}

func TestSingleValidationIsPlotted(t *testing.T) {
	curves := curvesOfSeries([]wire.Series{
		{Name: "loss", Points: []wire.Point{{Step: 1, Value: 4}, {Step: 3, Value: 2}}},
		{Name: "val_loss", Points: []wire.Point{{Step: 2, Value: 3}}},
	})
	var html strings.Builder
	must(0, New(localnode.User{}, Config{}).templates.ExecuteTemplate(&html, "metrics", curves))
	if !strings.Contains(html.String(), `class="validation single" points="50.0,50.0 50.0,50.0 "`) {
		t.Error(&html)
	}
}
