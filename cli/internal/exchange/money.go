package exchange

import (
	"fmt"
	"math/big"
	"strings"

	"idlemesh/ledger/record"
	"idlemesh/mesh/humanize"
)

// Money is an amount of a currency.
type Money struct {
	Currency string `json:"currency"` // ISO 4217 code in upper case
	Minor    uint64 `json:"amount_minor"`
}

// decimals returns the number of decimal places of a currency's minor unit.
func decimals(currency string) int {
	switch currency {
	case "BIF", "CLP", "DJF", "GNF", "ISK", "JPY", "KMF", "KRW", "MGA", "PYG", "RWF", "UGX", "VND", "VUV", "XAF", "XOF",
		"XPF":
		return 0
	case "BHD", "IQD", "JOD", "KWD", "LYD", "OMR", "TND":
		return 3
	}
	return 2
}

// String formats the amount, such as "12.50 EUR".
func (m Money) String() string {
	n := decimals(m.Currency)
	digits := fmt.Sprintf("%0*d", n+1, m.Minor)
	return strings.TrimSuffix(digits[:len(digits)-n]+"."+digits[len(digits)-n:], ".") + " " + m.Currency
}

// Rate describes terms, such as "1 credit = 0.10 EUR".
func Rate(t record.ExchangeTerms) string {
	price := record.Amount(t.Price).String() // Both count millionths.
	for range 6 - decimals(t.Currency) {
		price = strings.TrimSuffix(price, "0")
	}
	return "1 credit = " + strings.TrimSuffix(price, ".") + " " + t.Currency
}

// perMinor returns the product of a price and a number of µcredits that is worth one minor unit.
func perMinor(currency string) uint64 { return [...]uint64{1e12, 2: 1e10, 3: 1e9}[decimals(currency)] }

// mulDiv returns a × b / c, rounded down or up, and at most the largest int64.
func mulDiv(a, b, c uint64, up bool) uint64 {
	x := new(big.Int).Mul(new(big.Int).SetUint64(a), new(big.Int).SetUint64(b))
	if up {
		x.Add(x, new(big.Int).SetUint64(c-1))
	}
	x.Div(x, new(big.Int).SetUint64(c))
	if !x.IsInt64() {
		return 1<<63 - 1
	}
	return x.Uint64()
}

// Cost returns what a buyer pays for credits. It is rounded up, so that many small purchases gain nothing.
func Cost(t record.ExchangeTerms, credits record.Amount) Money {
	return Money{t.Currency, mulDiv(uint64(credits), t.Price, perMinor(t.Currency), true)}
}

// Worth returns what a withdrawal of credits pays, rounded down.
func Worth(t record.ExchangeTerms, credits record.Amount) Money {
	return Money{t.Currency, mulDiv(uint64(credits), t.Price, perMinor(t.Currency), false)}
}

// Payable returns the fewest credits that are worth as much as the given ones, so that a withdrawal wastes none.
func Payable(t record.ExchangeTerms, credits record.Amount) record.Amount {
	return record.Amount(mulDiv(Worth(t, credits).Minor, perMinor(t.Currency), t.Price, true))
}

// Describe formats credits and, if the mesh has a currency, their worth, such as "20.000 cr (2.00 EUR)".
func Describe(t record.ExchangeTerms, credits record.Amount) string {
	text := humanize.Credits(credits) + " cr"
	switch worth := Worth(t, credits); {
	case t.Price == 0:
		return text
	case worth.Minor == 0 && credits > 0:
		return fmt.Sprintf("%s (under %v)", text, Cost(t, credits))
	default:
		return fmt.Sprintf("%s (%v)", text, worth)
	}
}
