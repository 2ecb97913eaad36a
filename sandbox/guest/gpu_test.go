package guest

import "testing"

func TestContainsWord(t *testing.T) {
	for text, want := range map[string]bool{
		`{"backend":"cuda"}`: true, `d":"cuda`: true, `{"backend":"cuda`: true,
		`{"backend":"cpu"}`: false, `{"model":"d\":\"cuda"}`: false, `d":"cud`: false, ``: false,
	} {
		if got := containsWord([]byte(text), `d":"cuda`); got != want {
			t.Errorf("%s: got %v, want %v", text, got, want)
		}
	}
}
