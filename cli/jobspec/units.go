package jobspec

import (
	"fmt"
	"math/big"
	"strconv"
	"strings"
	"time"
)

// ParseTime parses a duration of at least 1ms. It accepts Go's syntax and whole days, such as 7d.
func ParseTime(s string) (time.Duration, error) {
	days, ok := strings.CutSuffix(s, "d")
	unit := s
	if n, err := strconv.ParseUint(days, 10, 16); ok && err == nil {
		unit = fmt.Sprintf("%dh", n*24)
	}
	d, err := time.ParseDuration(unit)
	if err != nil || d < time.Millisecond {
		return 0, fmt.Errorf("%q: expected a duration of at least 1ms, such as 90s, 50ms, 72h or 7d", s)
	}
	return d, nil
}

var units = map[string]int64{"": 1, "B": 1, "K": 1 << 10, "KIB": 1 << 10, "KB": 1e3, "M": 1 << 20,
	"MIB": 1 << 20, "MB": 1e6,
	"G": 1 << 30, "GIB": 1 << 30, "GB": 1e9, "T": 1 << 40, "TIB": 1 << 40, "TB": 1e12}

// ParseSize parses a size in bytes, such as 16GiB, 1.5GB, 512M (meaning MiB) or 4096.
func ParseSize(s string) (uint64, error) {
	bad := fmt.Errorf("%q: expected a positive size, such as 16GiB, 512MiB or 4096", s)
	number := strings.TrimRight(s, "kKmMgGtTiIbB")
	unit, ok := units[strings.ToUpper(s[len(number):])]
	if !ok || number == "" || len(number) > 20 || strings.Trim(number, "0123456789.") != "" {
		return 0, bad
	}
	r, ok := new(big.Rat).SetString(number)
	if !ok {
		return 0, bad
	}
	n := new(big.Int).Quo(r.Mul(r, new(big.Rat).SetInt64(unit)).Num(), r.Denom())
	if !n.IsInt64() || n.Sign() == 0 {
		return 0, bad
	}
	return n.Uint64(), nil
}
