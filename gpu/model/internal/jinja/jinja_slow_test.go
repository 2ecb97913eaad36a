//go:build slow

package jinja

import (
	"errors"
	"strings"
	"testing"
)

// Slow: it runs templates up to their limits.
func TestLimits(t *testing.T) {
	grow := func(first, next, last string) string {
		return "{% set n = namespace(v=" + first + ") %}{% for i in range(3000) %}{% set n.v = " + next +
			" %}{% endfor %}{{ " + last + " }}"
	}
	for _, source := range []string{
		"{% macro m() %}{{ m() }}{% endmacro %}{{ m() }}",
		"{% for i in [0] recursive %}{{ loop([0]) }}{% endfor %}",
		"{% set r = range(9999) %}{% for a in r %}{% for b in r if false %}{% endfor %}{% endfor %}",
		"{% for i in range(9999) %}{{ 'x' * 9999 }}{% endfor %}",
		"{% set s = 'x' * 999999 %}{% for i in range(9999) %}{{ 'y' in s }}{% endfor %}",
		"{{ range(10 ** 12) }}", "{{ 'x' * 10 ** 15 }}", "{{ [1] * 10 ** 15 }}", "{{ [1]|tojson(indent=10 ** 9) }}",
		"{{ ('x' * 9999).replace('x', 'y' * 9999) }}", "{{ range(9999)|join('x' * 9999) }}",
		grow("'x'", "n.v ~ n.v", "1"), grow("[]", "[n.v]", "n.v"), grow("[]", "[n.v, n.v] if i < 60 else n.v",
			"n.v == n.v"),
		"{{ " + strings.Repeat("(", 9999) + " }}", "{{ 1" + strings.Repeat("+1", 9999) + " }}",
		strings.Repeat("{% if 1 %}", 9999), strings.Repeat("x", maxSource+1),
	} {
		if _, err := render(source); !errors.Is(err, ErrLimit) {
			t.Errorf("%.100s: %v", source, err)
		}
	}
	if _, err := FromJSON([]byte(strings.Repeat("[", 999) + strings.Repeat("]", 999))); !errors.Is(err, ErrLimit) {
		t.Errorf("deep JSON: %v", err)
	}
}
