package blob

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"

	"idlemesh/ledger/record"
	"idlemesh/mesh/durable"
)

// A draft is a blob that is being written: its groups, then its leaves, all in one
// file that is renamed when it is whole.
type draft struct {
	s    *Store
	f    *os.File // nil in memory
	mem  []byte
	have int64 // bytes written
	room int64 // bytes reserved
	tree tree  // of a Put
	ref  record.Ref
	part bool // keep what came of it
}

// draft begins a blob whose name is not known yet.
func (s *Store) draft() (*draft, error) {
	d := &draft{s: s}
	if s.dir == "" {
		return d, nil
	}
	f, err := os.CreateTemp(filepath.Join(s.dir, "tmp"), "put-*")
	d.f = f
	return d, err
}

// resume begins, or goes on with, the transfer of a blob. The caller holds moving.
func (s *Store) resume(ref record.Ref, size int64) (*draft, error) {
	s.mu.Lock()
	p := s.parts[ref]
	delete(s.parts, ref)
	s.mu.Unlock()
	d := &draft{s: s, ref: ref, part: true}
	if p != nil {
		d.have, d.room, d.mem = p.have, p.have, p.mem
	}
	if err := cmp.Or(s.Space(max(size-d.have, 0)), d.reserve(size+recHead)); err != nil {
		d.discard()
		return nil, err
	}
	if s.dir == "" {
		return d, nil
	}
	f, err := os.OpenFile(s.partPath(ref), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		d.discard()
		return nil, err
	}
	d.f = f
	return d, nil
}

// reserve makes the draft's room n bytes in all.
func (d *draft) reserve(n int64) error {
	if n <= d.room {
		return nil
	}
	if err := d.s.reserve(n - d.room); err != nil {
		return err
	}
	d.room = n
	return nil
}

// add writes the next group of a Put.
func (d *draft) add(b []byte) error {
	if d.have+int64(len(b)) > d.s.cfg.MaxBlob {
		return errTooLarge(d.s.cfg.MaxBlob)
	}
	if err := d.reserve(d.have + int64(len(b)) + recHead); err != nil {
		return err
	}
	d.tree.add(b)
	return d.write(b)
}

func (d *draft) write(b []byte) error {
	if d.f == nil {
		d.mem, d.have = append(d.mem[:d.have], b...), d.have+int64(len(b))
		return nil
	}
	if err := d.s.Space(int64(len(b))); err != nil {
		return err
	}
	if _, err := d.s.log.write(d.f, b, d.have); err != nil {
		return err
	}
	const batch = 8 * group
	if d.have += int64(len(b)); d.have%batch == 0 {
		writeBack(d.f, d.have-batch, batch)
	}
	return nil
}

// readAt reads a group that was written.
func (d *draft) readAt(b []byte, off int64) error {
	if d.f == nil {
		copy(b, d.mem[off:])
		return nil
	}
	_, err := d.f.ReadAt(b, off)
	return err
}

// name returns the name of what add was given.
func (d *draft) name() record.Ref {
	ref, _ := d.tree.sum()
	return ref
}

// finish makes a Put's blob visible.
func (d *draft) finish(ref record.Ref) error {
	_, leaves := d.tree.sum()
	return d.publish(ref, leaves)
}

// publish makes the blob visible, on disk first.
func (d *draft) publish(ref record.Ref, leaves []leaf) error {
	if d.f == nil {
		return d.insert(ref)
	}
	if err := d.seal(ref, leaves); err != nil {
		return err
	}
	if err := d.insert(ref); err != nil {
		return err
	}
	return durable.SyncDir(filepath.Dir(d.s.largePath(ref))) // else a power cut could take the name back
}

func (d *draft) insert(ref record.Ref) error {
	e := &entry{ref: ref, size: d.have, mem: d.mem, checked: true}
	s := d.s
	s.mu.Lock()
	defer s.mu.Unlock()
	if d.f != nil {
		// Under the lock, so that it cannot cross with the deletion of an older copy;
		// closed, since some systems do not rename open files.
		if err := errors.Join(d.f.Close(), os.Rename(d.f.Name(), s.largePath(ref))); err != nil {
			return err
		}
	}
	s.used -= d.room - e.cost()
	s.insertLocked(e)
	d.f, d.mem, d.have, d.room, d.part = nil, nil, 0, 0, false
	return nil
}

// seal completes the file and makes the folder for it.
func (d *draft) seal(ref record.Ref, leaves []leaf) error {
	tail := flatten(leaves)
	_, err := d.s.log.write(d.f, tail, d.have)
	if err == nil {
		err = d.f.Truncate(d.have + int64(len(tail)))
	}
	if err == nil {
		err = d.s.log.sync(d.f)
	}
	if err != nil {
		return err
	}
	return makeDir(filepath.Dir(d.s.largePath(ref)))
}

// makeDir makes a folder that outlives a power cut, unless it is there.
func makeDir(dir string) error {
	if err := os.Mkdir(dir, 0o700); err == nil {
		return durable.SyncDir(filepath.Dir(dir))
	} else if !errors.Is(err, os.ErrExist) {
		return err
	}
	return nil
}

// discard ends a draft that was not published; of a transfer it keeps whole groups.
func (d *draft) discard() {
	d.have -= d.have % group
	keep := d.part && d.have > 0
	if d.f != nil {
		d.f.Close()
		if !keep {
			remove(d.f.Name())
		}
	}
	d.s.mu.Lock()
	defer d.s.mu.Unlock()
	if keep {
		d.s.parts[d.ref] = &part{have: d.have, mem: d.mem, cut: d.s.cfg.Now()}
		d.room -= d.have
	}
	d.s.used -= d.room
	d.room = 0
}
