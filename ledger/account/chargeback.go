package account

import (
	"crypto/sha256"
	"fmt"

	"idlemesh/ledger/record"
)

// A chargeback takes credits back because the buyer's real payment was reversed, which the ledger cannot verify. The
// rules in this file therefore let the mint, acting alone, take back no more than it has sold to the same account.

// ErrNoPurchase is returned for a chargeback that neither a purchase nor the keepers back. It matches ErrAuthor.
var ErrNoPurchase = fmt.Errorf("%w: no recorded purchase of the account covers the chargeback", ErrAuthor)

// A purchase is the stored state of a deposit that was bought from the exchange.
type purchase struct {
	Buyer record.NodeID `cbor:"1,keyasint"`
	Left  record.Amount `cbor:"2,keyasint"` // the part that has not been charged back
}

func purchaseKey(external string) [32]byte { return sha256.Sum256([]byte(external)) }

// recordPurchase stores a deposit that its buyer's payment provider may reverse.
func (f *Effects) recordPurchase(s State, buyer record.NodeID, d record.Deposit) error {
	level, err := LevelOf(s)
	if d.Purchased && level >= record.LevelDelivery {
		f.setFact(FactPurchase, purchaseKey(d.External), purchase{buyer, d.Amount})
	}
	return err
}

// justifyChargeback deducts a chargeback from the purchase that it names. Without one, it needs a quorum of keepers.
func (f *Effects) justifyChargeback(t entryContext, from record.NodeID, e record.Entry) error {
	hasPurchase, hasApprovals := e.Chargeback.Purchase != "", len(e.Approvals) > 0
	switch level, err := LevelOf(t); {
	case err != nil:
		return err
	case level < record.LevelDelivery && (hasPurchase || hasApprovals):
		return requireLevel(t, record.LevelDelivery, "a chargeback with a purchase or approvals")
	case level < record.LevelDelivery:
		return nil
	case hasPurchase && hasApprovals:
		return rejectf(ErrEntry, "a chargeback has either a purchase or approvals")
	case hasApprovals:
		return checkApprovals(t.originalMesh(), e)
	}
	return f.reversePurchase(t, from, *e.Chargeback)
}

// reversePurchase deducts a chargeback from the recorded purchase that it names. It fails if the purchase belongs to
// another account, or too little of it is left.
func (f *Effects) reversePurchase(s State, from record.NodeID, c record.Chargeback) error {
	var p purchase
	key := purchaseKey(c.Purchase)
	if err := s.Fact(Name{FactPurchase, key}, &p); err != nil {
		return err
	}
	// The buyer's key may have registered an account since the purchase.
	switch buyer, err := AccountOf(s, p.Buyer); {
	case err != nil:
		return err
	case buyer != from || c.Amount > p.Left:
		return fmt.Errorf("%w, so a quorum of keepers must approve it", ErrNoPurchase)
	}
	p.Left -= c.Amount
	f.setFact(FactPurchase, key, p)
	return nil
}
