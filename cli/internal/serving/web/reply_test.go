package web

import (
	"net/http/httptest"
	"strings"
	"testing"
)

// tritonclient fails to print an error that is an object.
func TestErrorHasTheShapeOfItsProtocol(t *testing.T) {
	for path, want := range map[string]string{
		"/v2": `{"error":"no key"}`, "/v2/models/m/infer": `{"error":"no key"}`, "/v1/models": `{"error":{`,
	} {
		w := httptest.NewRecorder()
		Refuse(w, httptest.NewRequest("GET", path, nil), &Error{Status: 401, Message: "no key"})
		if w.Code != 401 || !strings.HasPrefix(w.Body.String(), want) {
			t.Errorf("%s: %d %s", path, w.Code, w.Body)
		}
	}
}
