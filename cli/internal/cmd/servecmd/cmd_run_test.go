package servecmd

import (
	"strings"
	"testing"

	"idlemesh/gpu/model/chattemplate"
)

func TestSystemPromptReachesEveryTemplate(t *testing.T) {
	for _, system := range []string{"", "{{ raise_exception('no system role') }}"} {
		template := "{% for m in messages %}{% if m.role == 'system' %}" + system +
			"{% else %}{{ m.content }}{% endif %}{% endfor %}"
		r, err := adaptedRequest(chattemplate.Probe(template, ""), "Be brief.", nil, "Why?")
		if got := string(r.Messages); err != nil || strings.Contains(got, `"system"`) ||
			!strings.Contains(got, "Be brief.") || !strings.Contains(got, "Why?") {
			t.Errorf("%s: %s, %v", template, got, err)
		}
	}
}
