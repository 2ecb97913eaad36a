package record

import (
	"errors"
	"strings"
)

// ExchangeTerms say what credits cost in a currency. Their author is the mint, and they replace the previous terms.
type ExchangeTerms struct {
	Currency string `cbor:"1,keyasint" json:"currency"` // ISO 4217 code in upper case
	// Price is the price of one credit, in millionths of the currency's major unit.
	Price uint64 `cbor:"2,keyasint" json:"price_millionths"`
	// URL is the address of the service that takes and makes payments. Without one, the operator does both by hand.
	URL string `cbor:"3,keyasint,omitempty" json:"url,omitempty"`
	// Instructions tell a buyer how to pay by hand.
	Instructions string `cbor:"4,keyasint,omitempty" json:"instructions,omitempty"`
}

// MaxCreditPrice is the highest price of a credit: a million major units.
const MaxCreditPrice = 1e12

// Validate returns an error if a field is out of range.
func (t ExchangeTerms) Validate() error {
	switch {
	case len(t.Currency) != 3 || strings.Trim(t.Currency, "ABCDEFGHIJKLMNOPQRSTUVWXYZ") != "":
		return errors.New("the currency must be a three-letter code such as EUR")
	case t.Price == 0 || t.Price > MaxCreditPrice:
		return errors.New("the price of a credit must be above 0 and at most 1,000,000")
	case len(t.URL) > 256 || len(t.Instructions) > 512:
		return errors.New("the URL is limited to 256 bytes, and the instructions to 512")
	}
	return nil
}

// A Chargeback takes back credits whose payment was refunded or disputed. What the account no longer has becomes its
// debt. The author is the mint.
type Chargeback struct {
	From     NodeID `cbor:"1,keyasint"`
	Amount   Amount `cbor:"2,keyasint"`
	External string `cbor:"3,keyasint"` // single-use reference, at most 128 bytes
	// Purchase is the external reference of the deposit whose payment was reversed. From LevelDelivery on, a chargeback
	// needs either that or the approval of a quorum of keepers.
	Purchase string `cbor:"4,keyasint,omitempty"`
}

// A Payout approves a withdrawal for the exchange to pay. From then on, only a Confirm with Approved set can end the
// withdrawal, so that an operator does not pay or cancel what the exchange is paying. The author is the mint.
type Payout struct {
	Withdrawal Ref    `cbor:"1,keyasint" json:"-"`
	Currency   string `cbor:"2,keyasint" json:"currency"`
	Amount     uint64 `cbor:"3,keyasint" json:"amount_minor"` // in the currency's minor unit
}
