package ledger

import (
	"bytes"

	"github.com/cockroachdb/pebble/v2"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
)

// A bucketCache holds the posting lists that a query has read for the current bucket of 64 log entries. It saves
// rereading them, because consecutive results usually need the same lists.
type bucketCache struct {
	number uint64
	lists  map[string][][]byte
}

// list returns the items of the posting list with prefix k in the bucket that contains index.
func (s *search) list(k []byte, index uint64) ([][]byte, error) {
	if s.cache.lists == nil || s.cache.number != index/bucketSize {
		s.cache = bucketCache{index / bucketSize, map[string][][]byte{}}
	}
	if all, ok := s.cache.lists[string(k)]; ok {
		return all, nil
	}
	at := bucketKey(bytes.Clone(k), index)
	v, err := s.get(at)
	if err != nil {
		return nil, err
	}
	all, err := items(at, v)
	s.cache.lists[string(k)] = all
	return all, err
}

// item returns the item for the entry at index in the posting list with prefix k, or nil.
func (s *search) item(k []byte, index uint64) ([]byte, error) {
	all, err := s.list(k, index)
	for _, x := range all {
		if x[0] == byte(index%bucketSize) {
			return x, nil
		}
	}
	return nil, err
}

// role returns a party's roles in the entry at index.
func (s *search) role(id record.NodeID, index uint64) (account.Role, error) {
	x, err := s.item(key(keyNode, id[:]), index)
	if err != nil || x == nil {
		return 0, err
	}
	return account.Role(x[1]), nil
}

// moves returns the changes that the entry at index made to owner's accounts.
func (s *search) moves(owner record.NodeID, index uint64) (out []account.Changed, err error) {
	for k := account.Tenant; k <= account.Mint; k++ {
		c := account.Changed{Account: account.ID{Kind: k, Owner: owner}}
		all, err := s.list(accountKey(keyBalance, c.Account), index)
		if err != nil {
			return nil, err
		}
		for i, x := range all {
			if x[0] != byte(index%bucketSize) {
				continue
			}
			before := []byte(nil)
			if i > 0 {
				before = all[i-1]
			} else if before, err = s.before(c.Account, index); err != nil {
				return nil, err
			}
			if err := c.After.UnmarshalBinary(x[1:]); err != nil {
				return nil, err
			}
			if before != nil {
				if err := c.Before.UnmarshalBinary(before[1:]); err != nil {
					return nil, err
				}
			}
			out = append(out, c)
		}
	}
	return out, nil
}

// before returns the account's most recent balance record from an earlier bucket, or nil if there is none. The search
// starts just before the bucket of the given entry index.
func (s *search) before(id account.ID, index uint64) (last []byte, err error) {
	if s.history == nil {
		if s.history, err = s.r.NewIter(&pebble.IterOptions{
			LowerBound: []byte(keyBalance), UpperBound: prefixEnd(keyBalance),
		}); err != nil {
			return nil, err
		}
	}
	prefix := accountKey(keyBalance, id)
	if !s.history.SeekLT(bucketKey(bytes.Clone(prefix), index)) || !bytes.HasPrefix(s.history.Key(), prefix) {
		return nil, s.history.Error()
	}
	all, err := items(s.history.Key(), s.history.Value())
	if err != nil || len(all) == 0 {
		return nil, err
	}
	return all[len(all)-1], nil
}

func (s *search) close() error {
	if s.history == nil {
		return nil
	}
	return s.history.Close()
}
