package humanize

import (
	"math/big"
	"regexp"
	"strings"
)

var prefixes = map[string]int64{
	"": 1, "k": 1e3, "m": 1e6, "g": 1e9, "t": 1e12, "p": 1e15,
	"kilo": 1e3, "mega": 1e6, "giga": 1e9, "tera": 1e12, "peta": 1e15,
	"ki": 1 << 10, "mi": 1 << 20, "gi": 1 << 30, "ti": 1 << 40, "pi": 1 << 50,
	"kibi": 1 << 10, "mebi": 1 << 20, "gibi": 1 << 30, "tebi": 1 << 40, "pebi": 1 << 50,
}

var (
	sizeUnit = regexp.MustCompile(`^([a-z]*?)(b|bytes?)?$`)
	rateUnit = regexp.MustCompile(`(?i)^([a-z]*?)(b|bytes?|bits?)?(ps|(?: ?/ ?| per )(?:s|sec|second))?$`)
)

// ParseSize parses a number of bytes, such as 16GiB, 1.5 GB or 4096. Case does not matter. A prefix alone, as in 512M,
// is binary, as it is for Docker.
func ParseSize(text string) (uint64, error) {
	n, err := parseSize(cutNumber(squeeze(text)))
	if err != nil {
		return 0, invalid("size", text, err, "a size such as 8GiB, 1.5GB or 512M")
	}
	return uint64(n), nil
}

// parseSize returns the bytes in a number of some unit.
func parseSize(number, unit string) (int64, error) {
	parts := sizeUnit.FindStringSubmatch(strings.ToLower(unit))
	if parts == nil {
		return 0, errSyntax
	}
	prefix := parts[1]
	if len(prefix) == 1 && parts[2] == "" {
		prefix += "i"
	}
	if prefixes[prefix] == 0 {
		return 0, errSyntax
	}
	return scale(number, unit, big.NewRat(prefixes[prefix], 1))
}

// ParseRate parses a data rate, such as 10Mbit/s, 10 Mbps or 2MB/s, and returns bytes per second. It rejects a unit
// that does not tell bits from bytes. Only 0 needs no unit.
func ParseRate(text string) (uint64, error) {
	n, err := parseRate(cutNumber(squeeze(text)))
	if err != nil {
		return 0, invalid("rate", text, err, "a rate such as 10Mbit/s or 2MB/s")
	}
	return uint64(n), nil
}

// parseRate returns the bytes per second in a number of some unit. If the unit does not tell bits from bytes, the error
// gives both readings.
func parseRate(number, unit string) (int64, error) {
	parts := rateUnit.FindStringSubmatch(unit)
	if parts == nil {
		return 0, errSyntax
	}
	prefix, symbol, perSecond := parts[1], parts[2], parts[3]
	value := prefixes[strings.ToLower(prefix)]
	word := strings.TrimSuffix(strings.ToLower(symbol), "s")
	// The case of the letter b says nothing in mb/s or MBPS, whose writer has used one case throughout.
	isBits := word == "bit" || symbol == "b" && (perSecond == "ps" || perSecond != "" && unit != strings.ToLower(unit))
	isBytes := perSecond != "" && (word == "byte" || symbol == "B" && unit != strings.ToUpper(unit))
	switch {
	case value == 0:
		return 0, errSyntax
	case isBits:
		return scale(number, unit, big.NewRat(value, 8))
	}
	n, err := scale(number, unit, big.NewRat(value, 1))
	if err != nil || n == 0 || isBytes {
		return n, err
	}
	if unit == "" {
		prefix = "M"
	} else if len(prefix) == 1 {
		prefix = strings.ToUpper(prefix)
	}
	return 0, ambiguous(number+prefix+"bit/s", number+prefix+"B/s")
}
