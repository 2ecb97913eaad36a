package message

import "testing"

func TestRunnersOfAllReleasesAreRecognised(t *testing.T) {
	for stderr, want := range map[string]string{
		"onnx: any wording\nonnx: error code not_finite\n":              NotFinite,
		"onnx: 000007.npy: a gradient or the new state is not finite\n": NotFinite,
		"onnx: input \"is not finite\" is missing\n":                    "",
	} {
		if got := CodeOfStderr(stderr); got != want {
			t.Errorf("%q has the code %q", stderr, got)
		}
	}
}
