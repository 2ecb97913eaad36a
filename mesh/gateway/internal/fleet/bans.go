package fleet

import (
	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// CheckKey returns a Denied error if a key is banned.
func (f *Service) CheckKey(key record.NodeID) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return refuseBanned(f.owners.KeyBan(key, f.env.Now()))
}

// CheckJob returns a Denied *wire.Error if a job's tenant or module is banned. The ledger cannot enforce the ban of a
// module, because it sees only the hash of the encrypted blob.
func (f *Service) CheckJob(tenant record.NodeID, module record.Blob) error {
	now := f.env.Now()
	f.mu.Lock()
	ban, modules := f.owners.KeyBan(tenant, now), f.owners.MayBanModules(now)
	f.mu.Unlock()
	if ban != nil || !modules {
		return refuseBanned(ban)
	}
	m, err := f.modules.identify(module)
	if err != nil {
		return nil // A standby may still be copying the module, and checks again whenever it schedules the job.
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return refuseBanned(f.owners.ModuleBan(m.Hash, now))
}

func refuseBanned(b *record.Ban) error {
	if b == nil {
		return nil
	}
	return &wire.Error{Code: wire.Denied, Text: b.String(), Next: "meshctl mesh ban list"}
}
