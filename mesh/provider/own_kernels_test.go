package provider

import (
	"errors"
	"testing"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/sandbox"
)

func TestSelfTestDecidesWhetherOwnKernelsAreOffered(t *testing.T) {
	const onlyOwner, forAll = record.FeatureOwnKernels, record.FeatureOwnKernels | record.FeatureOpenKernels
	passed, wrong := compilerTest{isDone: true}, compilerTest{true, errors.New("wrong")}
	for name, tc := range map[string]struct {
		backend  string
		test     compilerTest
		want     record.Features
		problems int
	}{
		"an untested CPU":       {backend: "cpu", want: forAll},
		"a wrong CPU":           {backend: "cpu", test: wrong, problems: 1},
		"an untested GPU":       {backend: "cuda"},
		"a tested GPU":          {backend: "cuda", test: passed, want: onlyOwner},
		"a wrong GPU":           {backend: "cuda", test: wrong, problems: 1},
		"a GPU without float64": {backend: "opencl", test: compilerTest{true, sandbox.ErrNoOwnKernels}},
	} {
		d := &device{info: record.Device{Backend: tc.backend}, health: health{compiler: tc.test}}
		p := &Provider{cfg: Config{Gauge: time.Second}, devices: deviceList{d}}
		got, problems := p.ownKernelFeaturesLocked(), p.compilerProblems()
		if got != tc.want || len(problems) != tc.problems {
			t.Errorf("%s has the features %b and the problems %v", name, got, problems)
		}
		err := p.checkOwnKernelsLocked(record.Job{Needs: record.Needs{Features: record.FeatureOwnKernels}}, forSale)
		if (err == nil) != (tc.want == forAll) {
			t.Errorf("%s answers a stranger with %v", name, err)
		}
	}
}
