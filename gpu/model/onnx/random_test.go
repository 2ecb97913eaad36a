package onnx_test

import (
	"math"
	"slices"
	"strings"
	"testing"
)

func TestRandomOperatorsHaveTheirDistributions(t *testing.T) {
	for code, want := range map[string][2]float64{
		"y = RandomNormal shape=[40000] mean=2.0 scale=3.0":                           {2, 3},
		"y = RandomUniform shape=[40000] low=-1.0 high=5.0":                           {2, math.Sqrt(3)},
		"z = Expand x [20000,2]; y = RandomNormalLike z":                              {0, 1},
		"z = Expand 0.0 [40000]; y = RandomUniformLike z":                             {0.5, math.Sqrt(1.0 / 12)},
		"p = Expand 0.2 [40000]; y = Bernoulli p":                                     {0.2, 0.4},
		"p = Reshape x [1,2]; i = Multinomial p sample_size=40000; y = Cast i to=1":   {0.8, 0.4},
		"a = RandomNormal shape=[40000]; b = RandomNormal shape=[40000]; y = Sub a b": {0, math.Sqrt2},
	} {
		s, _ := open(t, floatGraph(code))
		var mean, square float64
		for _, v := range floats(t, run(t, s, vector(0, float32(math.Log(4))))[0]) {
			mean, square = mean+float64(v)/40000, square+float64(v*v)/40000
		}
		deviation := math.Sqrt(square - mean*mean)
		if !(max(math.Abs(mean-want[0]), math.Abs(deviation-want[1])) < want[1]/40) {
			t.Errorf("%s: mean %.3f and deviation %.3f, want %.3f", code, mean, deviation, want)
		}
	}
}

func TestRandomNumbersDependOnTheSampleButNotOnItsPosition(t *testing.T) {
	last := func(code string, samples ...float32) (y []float32) {
		s, _ := open(t, floatGraph(code))
		for _, x := range samples {
			y = floats(t, run(t, s, vector(x))[0])
		}
		return y
	}
	const code = "y = RandomUniform shape=[4]"
	if y := last(code, 1); !slices.Equal(y, last(code, 2, 1)) || slices.Equal(y, last(code, 1, 2)) ||
		slices.Equal(y, last(code+" seed=7.0", 1)) {
		t.Error("the numbers must change with the sample and with the seed, and with nothing else")
	}
}

func TestUnknownOptionsOfFusedOperatorsAreRefused(t *testing.T) {
	for code, want := range map[string]string{
		"y = com.microsoft.Attention x x x do_rotary=1": "attribute do_rotary", "y = com.microsoft.Gelu x x": "input 1",
	} {
		s, _ := open(t, floatGraph(code))
		if _, err := s.Run(vector(1)); err == nil || !strings.Contains(err.Error(), want+" is not supported") {
			t.Errorf("%s: got %v", code, err)
		}
	}
}
