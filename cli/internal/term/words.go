package term

import (
	"regexp"
	"runtime"
	"slices"
	"strings"
)

// plainWord matches what no shell expands or splits.
var plainWord = regexp.MustCompile(`^[\pL\pN@%+:,./_-][\pL\pN@%+:,./_=#-]*$`)

// ShellWord quotes text so that it can be pasted into a shell as one argument.
func ShellWord(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	if runtime.GOOS == "windows" {
		return `"` + text + `"`
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

// ShellWords joins the quoted words of a command.
func ShellWords(words []string) string {
	quoted := make([]string, len(words))
	for i, word := range words {
		quoted[i] = ShellWord(word)
	}
	return strings.Join(quoted, " ")
}

func YesNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}

// Nearest returns the name that is closest to a misspelled word, or "" if none is close.
func Nearest(typed string, names []string) string {
	best, least := "", 1+len(typed)/3
	for _, n := range names {
		if d := Distance(typed, n); d <= least && (best == "" || d < Distance(typed, best)) {
			best = n
		}
	}
	if i := slices.IndexFunc(names, func(n string) bool {
		return strings.Contains(n, typed)
	}); best == "" && len(typed) > 2 && i >= 0 {
		return names[i]
	}
	return best
}

// Distance returns the edit distance between a and b, counting insertions, deletions, substitutions and adjacent
// transpositions.
func Distance(a, b string) int {
	rows := [3][]int{make([]int, len(b)+1), make([]int, len(b)+1), make([]int, len(b)+1)}
	for j := range rows[1] {
		rows[1][j] = j
	}
	for i := range len(a) {
		before, last, row := rows[i%3], rows[(i+1)%3], rows[(i+2)%3]
		row[0] = i + 1
		for j := range len(b) {
			cost := 1
			if a[i] == b[j] {
				cost = 0
			}
			row[j+1] = min(last[j]+cost, last[j+1]+1, row[j]+1)
			if i > 0 && j > 0 && a[i] == b[j-1] && a[i-1] == b[j] {
				row[j+1] = min(row[j+1], before[j-1]+1)
			}
		}
	}
	return rows[(len(a)+1)%3][len(b)]
}
