package account

import (
	"fmt"

	"idlemesh/ledger/record"
)

// LevelOf returns the mesh's current feature level.
func LevelOf(s State) (record.Level, error) {
	level := s.Mesh().FeatureLevel()
	err := s.Fact(Name{Kind: FactLevel}, &level)
	return level, err
}

// requireLevel rejects an entry that uses a feature above the mesh's level.
func requireLevel(s State, want record.Level, feature string) error {
	level, err := LevelOf(s)
	if err == nil && level < want {
		return rejectf(ErrEntry, "%s needs feature level %d, but the mesh is at level %d; run meshctl mesh upgrade",
			feature, want, level)
	}
	return err
}

// upgrade raises the mesh's feature level.
func upgrade(t entryContext, u record.Upgrade) (Effects, error) {
	level, err := LevelOf(t)
	if err != nil {
		return Effects{}, err
	}
	switch _, keeper := t.Mesh().Keeper(t.by); {
	case !keeper && !t.Mesh().IsOperator(t.by):
		return Effects{}, rejectf(ErrAuthor, "only an operator or a keeper can upgrade the mesh")
	case u.Level <= level:
		return Effects{}, rejectf(ErrDuplicate, "the mesh is already at feature level %d", level)
	case u.Level > record.LatestLevel:
		return Effects{}, fmt.Errorf("feature level %d: %w", u.Level, record.ErrNewer)
	}
	var f Effects
	f.setFact(FactLevel, [32]byte{}, u.Level)
	return f, nil
}
