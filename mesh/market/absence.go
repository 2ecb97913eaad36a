package market

import (
	"cmp"
	"slices"

	"idlemesh/ledger/record"
)

// An absence tells why an owner does not sell a device now. It only refines the wording of Busy, Later and NoWindow,
// because auction records store Reasons, and earlier releases must be able to read them.
type absence struct {
	paused  bool
	returns record.Millis // start of the next window, if none is open
}

func (c *Candidate) absence(now record.Millis) (a absence) {
	for _, w := range c.Advert.Windows {
		if w.Has(now) {
			return absence{paused: c.Advert.Free == 0 && c.Busy == 0}
		}
		if w.From > now {
			a.returns = min(cmp.Or(a.returns, w.From), w.From)
		}
	}
	return a
}

// formatReturn gives a time instead of a duration, because a job keeps its error for days.
func formatReturn(at record.Millis) string { return at.Time().UTC().Format("Mon 15:04 UTC") }

// Explain returns a phrase for each reason why the offer cannot start a task now.
func (o Offer) Explain() (phrases []string) {
	for _, r := range o.Why {
		phrase := r.Explain()
		if o.absence.returns != 0 && (r == Busy || r == Later || r == NoWindow) {
			phrase = "is outside its hours until " + formatReturn(o.absence.returns)
		} else if o.absence.paused && r == Busy {
			phrase = "is paused"
		}
		if !slices.Contains(phrases, phrase) {
			phrases = append(phrases, phrase)
		}
	}
	return phrases
}

// absentees counts the nodes of a census that only their owners keep from a task.
type absentees struct {
	paused, closed int
	returns        record.Millis // when the first closed node opens
	// The under field says how many of these nodes the census has counted under each reason.
	under [Later + 1]int
}

func (n *absentees) add(a absence, r Reason) {
	switch {
	case a.returns != 0 && (r == Busy || r == Later || r == NoWindow):
		n.closed, n.returns = n.closed+1, min(cmp.Or(n.returns, a.returns), a.returns)
	case a.paused && r == Busy:
		n.paused++
	default:
		return
	}
	n.under[r]++
}

func (n *absentees) describe() (phrases []string) {
	if n.paused > 0 {
		phrases = append(phrases, counted(n.paused, "is paused", "are paused"))
	}
	if n.closed > 0 {
		phrases = append(phrases, counted(n.closed, "is outside its hours until ",
			"are outside their hours, the first until ")+formatReturn(n.returns))
	}
	return phrases
}
