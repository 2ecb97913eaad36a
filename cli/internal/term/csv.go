package term

import "regexp"

var formula = regexp.MustCompile(`(^|;)([\s"]*[-=+@])`)

// CSVCell escapes a CSV value so that a spreadsheet does not run it as a formula. This also covers spreadsheets that
// split fields at semicolons.
func CSVCell(text string) string { return formula.ReplaceAllString(Clean(text), "$1'$2") }
